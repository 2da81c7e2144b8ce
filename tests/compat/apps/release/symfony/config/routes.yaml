home: {path: /, controller: App\Controller}
