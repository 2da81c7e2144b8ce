package config

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// A setting is one field of Config, or of a Tenant in it, and what its tags say.
type setting struct {
	key    string // name in the file, with its section: "lock.lease"
	tenant string // name of the tenant; empty: a setting of the daemon
	index  []int  // of the field in Config or Tenant, for reflect.Value.FieldByIndex
	kind   kind
	tag    reflect.StructTag
}

// settings are all settings in the order of their fields, and tenantSettings those of one tenant.
// They are never changed.
var (
	settings       = settingsOf(reflect.TypeFor[Config](), "", nil)
	tenantSettings = settingsOf(reflect.TypeFor[Tenant](), "", nil)
)

func settingsOf(section reflect.Type, prefix string, index []int) (all []setting) {
	for i := range section.NumField() {
		field := section.Field(i)
		if field.Tag.Get("key") == "" || field.Type == reflect.TypeFor[[]Tenant]() {
			continue
		}
		key, at := prefix+field.Tag.Get("key"), append(slices.Clone(index), i)
		if kind, ok := kinds[field.Type]; ok {
			all = append(all, setting{key: key, index: at, kind: kind, tag: field.Tag})
		} else {
			all = append(all, settingsOf(field.Type, key+".", at)...)
		}
	}
	return all
}

// tenants is the section that has one table for each tenant.
const tenants = "tenants"

// settingsOfTenant returns the settings of the named tenant.
func settingsOfTenant(name string) []setting {
	own := slices.Clone(tenantSettings)
	for i := range own {
		own[i].key, own[i].tenant = tenants+"."+name+"."+own[i].key, name
	}
	return own
}

// settingByKey returns the setting with that key. It also accepts the name of a flag, such as
// log-level.
func settingByKey(key string) (setting, bool) {
	among := settings
	if names := strings.Split(key, "."); len(names) == 3 && names[0] == tenants {
		among = settingsOfTenant(names[1])
	}
	i := slices.IndexFunc(among, func(s setting) bool { return key == s.key || key == s.flag() && key != "" })
	if i < 0 {
		return setting{}, false
	}
	return among[i], true
}

// section returns the section of the setting; top-level settings have the empty one.
func (s setting) section() string { return s.key[:max(strings.LastIndexByte(s.key, '.'), 0)] }

// name returns the key within its section.
func (s setting) name() string { return lastName(s.key) }

func lastName(key string) string { return key[strings.LastIndexByte(key, '.')+1:] }

// variable returns the name of the environment variable.
func (s setting) variable() string {
	return variablePrefix + strings.ToUpper(strings.ReplaceAll(s.key, ".", "_"))
}

// flag returns the name of the flag without its dashes; empty when the setting has none.
func (s setting) flag() string {
	if s.tag.Get("flag") == "" {
		return ""
	}
	return cmp.Or(s.tag.Get("flagname"), strings.ReplaceAll(s.key, "_", "-"))
}

// initial returns the default as one would write it in a variable.
func (s setting) initial() string { return s.tag.Get("default") }

// tagged returns the value that a tag gives.
func (s setting) tagged(tag string) reflect.Value {
	value, err := s.kind.parse(s.tag.Get(tag))
	if err != nil {
		panic(fmt.Sprintf("config: the tag %s of %s: %v", tag, s.key, err))
	}
	return reflect.ValueOf(value)
}

// in returns the setting's field in c, so that it can be set. It adds the tenant if it is missing.
func (s setting) in(c *Config) reflect.Value {
	if s.tenant != "" {
		return reflect.ValueOf(c.tenant(s.tenant)).Elem().FieldByIndex(s.index)
	}
	return reflect.ValueOf(c).Elem().FieldByIndex(s.index)
}

// tenant returns the named tenant, and makes it when it is missing.
func (c *Config) tenant(name string) *Tenant {
	i := slices.IndexFunc(c.Tenants, func(t Tenant) bool { return t.Name == name })
	if i < 0 {
		i, c.Tenants = len(c.Tenants), append(c.Tenants, newTenant(name))
	}
	return &c.Tenants[i]
}

// newTenant returns a tenant with the default settings.
func newTenant(name string) Tenant {
	t := Tenant{Name: name}
	for _, s := range tenantSettings {
		reflect.ValueOf(&t).Elem().FieldByIndex(s.index).Set(s.tagged("default"))
	}
	return t
}

// allowed says in words which values are allowed.
func (s setting) allowed() string {
	switch {
	case s.tag.Get("oneof") != "":
		return "one of " + strings.ReplaceAll(s.tag.Get("oneof"), " ", ", ")
	case s.tag.Get("min") != "":
		return fmt.Sprintf("%s from %s to %s", s.kind.noun, s.tag.Get("min"), s.tag.Get("max"))
	}
	return cmp.Or(s.tag.Get("allow"), s.kind.noun)
}

// complaint says what is wrong with the value by itself, if anything is.
func (s setting) complaint(value reflect.Value) string {
	words, allow := strings.Fields(s.tag.Get("oneof")), s.tag.Get("allow")
	address, _ := value.Interface().(Addr)
	switch {
	case len(words) > 0 && !slices.Contains(words, value.String()):
		return "unknown word"
	case s.tag.Get("min") != "" && (value.Int() < s.tagged("min").Int() || value.Int() > s.tagged("max").Int()):
		return "out of range"
	case address.Network == "unix" && !strings.Contains(allow, "unix:"):
		return "it cannot be a Unix socket"
	case strings.Contains(allow, "absolute path") && !strings.HasPrefix(value.String()+"/", "/"):
		return "it is not an absolute path"
	}
	return ""
}
