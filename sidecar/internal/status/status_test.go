package status

import (
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

func TestLockScope_OmitsEmptySessionPrefix(t *testing.T) {
	for _, tc := range []struct{ kind, bucket, want string }{
		{"session", "", "www-data"},
		{"session", "shop", "www-data:shop"},
		{"session", command.Namespace{Prefix: "shop", Copy: 7}.Bucket(), "www-data:shop"},
		{"lock", "jobs:", "jobs:"},
		{"lock", "", ""},
	} {
		if got := (Lock{Kind: tc.kind, Bucket: tc.bucket, Owner: "www-data"}).Scope(); got != tc.want {
			t.Errorf("%s in bucket %q: Scope() = %q, want %q", tc.kind, tc.bucket, got, tc.want)
		}
	}
}

func TestServerHealth_ReportsMostSeriousCondition(t *testing.T) {
	for want, s := range map[Health]Server{
		HealthDown:           {AwaitsOperator: true, LaggingGroups: 1},
		HealthAwaitsOperator: {Alive: true, AwaitsOperator: true, LaggingGroups: 1},
		HealthIneligible:     {Alive: true, LaggingGroups: 1},
		HealthLagging:        {Alive: true, Eligible: true, LaggingGroups: 1},
		HealthOK:             {Alive: true, Eligible: true},
	} {
		if got := s.Health(); got != want {
			t.Errorf("%+v: got %q, want %q", s, got, want)
		}
	}
}
