// Package protocoltest exposes the protocol's method table to the system tests, which cannot import
// the daemon's internal packages. It is not a stable API.
package protocoltest

import (
	"reflect"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// Method is a method of the client protocol.
type Method struct {
	Name   string
	Params []Param
}

// Param is a parameter of a method.
type Param struct {
	Name     string
	Required bool
	// Kind is String, Int64, Bool, or Slice for a list of strings.
	Kind reflect.Kind
}

// Methods returns every method.
func Methods() []Method {
	var methods []Method
	for _, m := range wire.Methods() {
		methods = append(methods, Method{Name: m.String(), Params: listParams(m.RequestType())})
	}
	return methods
}

func listParams(request reflect.Type) []Param {
	var params []Param
	for _, field := range reflect.VisibleFields(request) {
		if field.Anonymous {
			continue
		}
		name, required := strings.CutSuffix(field.Tag.Get("wire"), ",required")
		params = append(params, Param{Name: name, Required: required, Kind: kindOf(field.Type)})
	}
	return params
}

func kindOf(field reflect.Type) reflect.Kind {
	switch field {
	case reflect.TypeFor[[]byte]():
		return reflect.String
	case reflect.TypeFor[wire.OptionalInt]():
		return reflect.Int64
	}
	return field.Kind()
}
