package config

import (
	"maps"
	"testing"
)

func TestParseUserAliases(t *testing.T) {
	got, err := parseUserAliases("deploy=web, 82=web,*=other,web=web")
	want := UserAliases{"deploy": "web", "82": "web", "*": "other", "web": "web"}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	for _, text := range []string{"a", "a=", "=b", "a=b=c", "a=b:c", "a = b", "a=b,a=c", "a=b,b=c"} {
		if _, err := parseUserAliases(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}
