package demoserver

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// docroot maps URL paths to files. All lookups go through os.Root, so symlinks cannot escape it.
type docroot struct {
	dir      string // absolute
	root     *os.Root
	fallback string // front controller relative to dir, or ""
}

func openDocroot(dir, fallback string) (*docroot, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	dir, err = filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	return &docroot{dir: dir, root: root, fallback: strings.TrimPrefix(fallback, "/")}, nil
}

// route is a resolved URL path. Exactly one of script, file and redirect is set.
type route struct {
	script   string // PHP script, relative to the document root
	pathInfo string // PATH_INFO, including the leading slash
	file     string // static file, relative to the document root
	redirect string // directory URL with the trailing slash added
}

const regularFile fs.FileMode = 0

var (
	slashes = regexp.MustCompile(`/+`)
	// hiddenSegment matches path segments that start with a dot, including "..".
	hiddenSegment = regexp.MustCompile(`/\.`)
	scriptSuffix  = regexp.MustCompile(`\.php(/|$)`)
	// sourceFileName matches files that may contain PHP source, such as editor backups.
	sourceFileName = regexp.MustCompile(`(?i)\.(php|phtml|phar)[^/]*$|\.inc$|~$`)
)

// resolve returns the route for a URL path, or errNotFound. The first non-directory segment that
// ends in ".php" must be an existing script; otherwise an uploaded file could be executed.
func (d *docroot) resolve(path string) (route, error) {
	path = slashes.ReplaceAllString("/"+path, "/")
	if hiddenSegment.MatchString("/" + strings.TrimPrefix(path, "/.well-known/")) {
		return d.resolveFallback()
	}
	for _, match := range scriptSuffix.FindAllStringIndex(path, -1) {
		end := match[0] + len(".php")
		switch name := path[1:end]; d.fileType(name) {
		case regularFile:
			return route{script: name, pathInfo: path[end:]}, nil
		case fs.ModeDir:
		default:
			return d.resolveFallback()
		}
	}
	name := strings.Trim(path, "/")
	trailingSlash := strings.HasSuffix(path, "/")
	switch mode := d.fileType("." + path); {
	case mode == fs.ModeDir && !trailingSlash:
		return route{redirect: path + "/"}, nil
	case mode == fs.ModeDir && d.fileType("."+path+"index.php") == regularFile:
		return route{script: path[1:] + "index.php"}, nil
	case mode == fs.ModeDir && d.fileType("."+path+"index.html") == regularFile:
		return route{file: path[1:] + "index.html"}, nil
	case mode == regularFile && !trailingSlash && !sourceFileName.MatchString(name):
		return route{file: name}, nil
	}
	return d.resolveFallback()
}

// fileType returns the type bits of a file, or fs.ModeIrregular if it does not exist.
func (d *docroot) fileType(name string) fs.FileMode {
	info, err := d.root.Stat(name)
	if err != nil {
		return fs.ModeIrregular
	}
	return info.Mode().Type()
}

func (d *docroot) resolveFallback() (route, error) {
	if d.fallback != "" {
		return route{script: d.fallback}, nil
	}
	return route{}, errNotFound
}
