package config

import (
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

const twoTenants = `
socket = "/run/coatcheck/main.sock"
[tenants.shop]
socket = "/run/coatcheck/shop.sock"
mode = "0600"
owner = "root"
group = "0"
allowed_uids = ["root", 1000, "33"]
memory_limit = "64MiB"
connections = 100
requests_per_second = 5_000
waiters = 20
[tenants.default]
waiters = 5
`

func TestLoad_Tenants(t *testing.T) {
	c, warnings, err := Load(writeFile(t, twoTenants), nil, nil)
	if err != nil || len(warnings) != 0 {
		t.Fatal(warnings, err)
	}
	want := []Tenant{
		{Name: "default", Mode: 0o660, Waiters: 5},
		{
			Name: "shop", Socket: "/run/coatcheck/shop.sock", Mode: 0o600, Owner: "root", Group: "0", AllowedUIDs: UIDs{0, 1000, 33},
			MemoryLimit: 64 * MiB, Connections: 100, RequestsPerSecond: 5000, Waiters: 20,
		},
	}
	if !reflect.DeepEqual(c.Tenants, want) {
		t.Errorf("got  %+v\nwant %+v", c.Tenants, want)
	}
	if got := c.Tenant("default"); got.Waiters != 5 {
		t.Errorf("the default tenant is %+v", got)
	}
	if got := c.Tenant("nobody"); !reflect.DeepEqual(got, Tenant{Name: "nobody", Mode: 0o660}) {
		t.Errorf("unconfigured tenant = %+v, want the defaults", got)
	}
}

func TestLoad_TenantSyntaxVariants(t *testing.T) {
	for _, text := range []string{
		"[tenants.a]\nsocket = '/run/a'\nallowed_uids = [7]",
		"[tenants]\na = { socket = '/run/a', allowed_uids = ['7'] }",
		"tenants = { a = { socket = '/run/a', allowed_uids = '7' } }",
		"tenants.a.socket = '/run/a'\ntenants.a.allowed_uids = 7",
		"[tenants]\na.socket = '/run/a'\n'a'.allowed_uids = [7]",
	} {
		c, _, err := Load(writeFile(t, text), nil, nil)
		if want := []Tenant{{Name: "a", Socket: "/run/a", Mode: 0o660, AllowedUIDs: UIDs{7}}}; err != nil || !reflect.DeepEqual(c.Tenants, want) {
			t.Errorf("%s: got %+v, %v", text, c.Tenants, err)
		}
	}
}

func TestLoad_RedisCannotBypassTenantAccessControl(t *testing.T) {
	const (
		a        = "[tenants.a]\nsocket = '/run/a'\n"
		uids     = "[tenants.default]\nallowed_uids = [7]\n"
		tcp      = "resp = '127.0.0.1:1'\n"
		unix     = "resp = 'unix:/run/r'\n"
		password = "resp_password_file = '/etc/password'\n"
	)
	for text, parts := range map[string][]string{
		tcp + uids:     {`:1: resp = "127.0.0.1:1"`, "bypass tenants.default.allowed_uids", "set resp_password_file"},
		unix + uids:    {`:1: resp = "unix:/run/r"`, "bypass tenants.default.allowed_uids", "set resp_password_file"},
		tcp + a:        {`:1: resp = "127.0.0.1:1"`, "users of other tenants", "set resp_password_file, or use a Unix socket"},
		tcp + uids + a: {"bypass tenants.default.allowed_uids", "users of other tenants"},

		a + tcp:                             {`:3: tenants.a.resp = "127.0.0.1:1"`, "users of other tenants", "set tenants.a.resp_password_file"},
		a + unix + "allowed_uids = [7]":     {"bypass tenants.a.allowed_uids"},
		password + a + "resp = '0.0.0.0:1'": {"remotely accessible", "set tenants.a.resp_password_file"},
		unix + a + unix:                     {"conflicts with resp"},
		uids + unix:                         {"the default tenant uses the top-level resp"},
	} {
		assertLoadError(t, text, writeFile(t, text), nil, nil, parts)
	}
	for _, text := range []string{
		tcp, unix, unix + a, unix + "[tenants.default]\nwaiters = 1\n" + a, uids + a, tcp + "[tenants.default]\nwaiters = 1\n",
		tcp + password + uids + a, unix + password + uids, a + unix, a + tcp + password,
	} {
		if _, _, err := Load(writeFile(t, text), nil, nil); err != nil {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestLoad_RedisOnlyTenant(t *testing.T) {
	if _, _, err := Load(writeFile(t, "[tenants.a]\nresp = 'unix:/run/a'"), nil, nil); err != nil {
		t.Error(err)
	}
}

func TestExample_TenantMatchesDefaults(t *testing.T) {
	text, err := os.ReadFile(examplePath)
	if err != nil {
		t.Fatal(err)
	}
	_, table, found := strings.Cut(string(text), "#[tenants.NAME]")
	if !found {
		t.Fatal("the example has no tenant")
	}
	table = "[tenants.NAME]" + regexp.MustCompile(`(?m)^# ([a-z_]+ = )`).ReplaceAllString(table, "$1")
	c, _, err := Load(writeFile(t, strings.Replace(table, `socket = ""`, `socket = "/run/a"`, 1)), nil, nil)
	tenant := newTenant("NAME")
	tenant.Socket = "/run/a"
	if want := []Tenant{tenant}; err != nil || !reflect.DeepEqual(c.Tenants, want) {
		t.Errorf("got %+v, %v", c.Tenants, err)
	}
	if n := strings.Count(table, " = "); n != len(tenantSettings) {
		t.Errorf("the example has %d settings, want %d", n, len(tenantSettings))
	}
}
