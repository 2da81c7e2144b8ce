package demoserver

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
)

// site is a document root. All look-ups go through an os.Root, so no symbolic link leads out of it.
type site struct {
	dir      string // absolute
	root     *os.Root
	fallback string // a script's name, or ""
}

// page is what answers for a path. Exactly one of script, file and redirect is set.
type page struct {
	script   string // its name below the document root
	pathInfo string // what follows the script in the path, with its slash
	file     string // the name of a static file
	redirect string // the path with the slash that a directory needs
}

var (
	slashes = regexp.MustCompile(`/+`)
	// hidden finds a part that begins with a dot, and so ".." too.
	hidden = regexp.MustCompile(`/\.`)
	script = regexp.MustCompile(`\.php(/|$)`)
	// source finds names of files that are likely to have program text, such as an editor's copy of
	// a script.
	source = regexp.MustCompile(`(?i)\.(php|phtml|phar)[^/]*$|\.inc$|~$`)
)

// find returns the page for the path of a URL, or errNotFound. The first part of the path that ends
// in ".php" and is no directory must be the script. Otherwise an upload could be run.
func (s *site) find(path string) (page, error) {
	path = slashes.ReplaceAllString("/"+path, "/")
	if hidden.MatchString("/" + strings.TrimPrefix(path, "/.well-known/")) {
		return s.missing()
	}
	for _, match := range script.FindAllStringIndex(path, -1) {
		end := match[0] + len(".php")
		switch name := path[1:end]; s.mode(name) {
		case 0:
			return page{script: name, pathInfo: path[end:]}, nil
		case fs.ModeDir:
		default:
			return s.missing()
		}
	}
	name := strings.Trim(path, "/")
	asDir := strings.HasSuffix(path, "/")
	switch mode := s.mode("." + path); {
	case mode == fs.ModeDir && !asDir:
		return page{redirect: path + "/"}, nil
	case mode == fs.ModeDir && s.mode("."+path+"index.php") == 0:
		return page{script: path[1:] + "index.php"}, nil
	case mode == fs.ModeDir && s.mode("."+path+"index.html") == 0:
		return page{file: path[1:] + "index.html"}, nil
	case mode == 0 && !asDir && !source.MatchString(name):
		return page{file: name}, nil
	}
	return s.missing()
}

// mode returns the type of a file: 0 for a regular one, fs.ModeIrregular if there is none.
func (s *site) mode(name string) fs.FileMode {
	info, err := s.root.Stat(name)
	if err != nil {
		return fs.ModeIrregular
	}
	return info.Mode().Type()
}

func (s *site) missing() (page, error) {
	if s.fallback != "" {
		return page{script: s.fallback}, nil
	}
	return page{}, errNotFound
}
