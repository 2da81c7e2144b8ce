package setup

import (
	"errors"
	"fmt"
	"maps"
	"os/user"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/app"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
)

// checkCertificates comes before the connection, which fails without saying what to add.
func (h *host) checkCertificates(t token) error {
	switch own := h.tlsMode(); {
	case own == t.TLSMode, own != "" && t.TLSMode != "":
		return nil
	case t.TLSMode == "":
		return fmt.Errorf("the cluster used no certificates when the token was printed. Remove the tls_ settings from %s, or print a new token", h.ConfigFile)
	}
	return h.refuseWithLines("the cluster uses certificates, so issue one for this host (see Certificates in the cluster manual)", strings.Join([]string{
		"[cluster]",
		config.FormatSetting("tls_ca", h.besideConfig("ca.pem")),
		config.FormatSetting("tls_cert", h.besideConfig("node.pem")),
		config.FormatSetting("tls_key", h.besideConfig("node-key.pem")),
		config.FormatSetting("tls_mode", t.TLSMode),
	}, "\n"))
}

// checkSettings compares the settings that decide whose data a request reaches, and how large it may be.
func (h *host) checkSettings(role, server string, theirs *survey.Profile) error {
	own := app.ProfileOf(h.cfg)
	var paragraphs []string
	require := func(agrees bool, table, name string, value any) {
		if !agrees {
			paragraphs = append(paragraphs, table+"\n"+config.FormatSetting(name, value))
		}
	}
	require(own.SiteUser == theirs.SiteUser, "# above the first table", "site_user", theirs.SiteUser)
	require(maps.Equal(own.Aliases, theirs.Aliases), "[session]", "user_aliases", listAliases(theirs.Aliases))
	require(own.MaxFrame == theirs.MaxFrame, "[limits]", "max_frame", formatExactSize(theirs.MaxFrame))
	require(own.MaxReply == theirs.MaxReply, "[redis]", "max_reply", formatExactSize(theirs.MaxReply))
	require(own.Eviction == theirs.Eviction || role == config.RoleAgent, "[memory]", "eviction", theirs.Eviction)
	for _, name := range slices.Sorted(maps.Keys(theirs.Tenants)) {
		tenant, isConfigured := own.Tenants[name]
		limit := theirs.Tenants[name].MemoryLimit
		table := "[tenants." + name + "]"
		if !isConfigured {
			table += "\n" + h.describeTenantSocket(name, theirs.Tenants[name])
		}
		require(isConfigured && (tenant.MemoryLimit == limit || role == config.RoleAgent), table, "memory_limit", formatExactSize(limit))
	}
	var errs []error
	if len(paragraphs) > 0 {
		errs = append(errs, h.refuseWithLines("some settings must be the same as on "+server, strings.Join(paragraphs, "\n\n")))
	}
	for _, name := range slices.Sorted(maps.Keys(own.Tenants)) {
		if _, isKnown := theirs.Tenants[name]; !isKnown {
			errs = append(errs, fmt.Errorf("%s has no tenant %s. Add [tenants.%[2]s] on all nodes, or remove it from %s", server, name, h.ConfigFile))
		}
	}
	return errors.Join(errs...)
}

// describeTenantSocket leaves out a group that this host lacks, as one without PHP does.
func (h *host) describeTenantSocket(name string, tenant survey.Tenant) string {
	lines := config.FormatSetting("socket", filepath.Join(filepath.Dir(h.cfg.Socket), name+".sock"))
	if _, err := user.LookupGroup(tenant.Group); err == nil {
		lines += "\n" + config.FormatSetting("group", tenant.Group)
	}
	return lines
}

func listAliases(aliases map[string]string) []string {
	list := []string{}
	for _, name := range slices.Sorted(maps.Keys(aliases)) {
		list = append(list, name+"="+aliases[name])
	}
	return list
}

func formatExactSize(bytes int64) string {
	if size := config.Size(bytes); size > 0 && size%config.MiB == 0 {
		return fmt.Sprintf("%dMiB", size/config.MiB)
	}
	return fmt.Sprint(bytes)
}

// usablePercent is the part of its limit that a server fills before it requests evictions, less the near cache.
const usablePercent = 88

// checkMemory compares the limit of a new server with those of the members. The lowest one decides what
// the cluster can store.
func (h *host) checkMemory(limit int64, v *visitor) error {
	var clusterLimit, used int64
	for _, name := range v.members() {
		p := v.profiles[name]
		if p == nil {
			continue
		}
		used = max(used, p.MemoryBytes)
		if clusterLimit == 0 || (p.MemoryLimit > 0 && p.MemoryLimit < clusterLimit) {
			clusterLimit = p.MemoryLimit
		}
	}
	// The automatic limits of equal machines differ slightly.
	const tolerancePercent = 2
	if limit == 0 || (clusterLimit > 0 && limit*100 >= clusterLimit*(100-tolerancePercent)) {
		return nil
	}
	if used*100 > limit*usablePercent {
		return h.refuseWithLines(
			fmt.Sprintf("the cluster's data takes %s, which this host's memory limit of %s cannot hold", display.FormatSize(used), display.FormatSize(limit)),
			"[memory]\n"+config.FormatSetting("limit", formatExactSize(clusterLimit>>20<<20)))
	}
	previous := "unlimited"
	if clusterLimit > 0 {
		previous = display.FormatSize(clusterLimit)
	}
	h.printf("This host lowers the cluster's memory limit from %s to %s; the data takes %s. To avoid that, raise memory.limit here.",
		previous, display.FormatSize(limit), display.FormatSize(used))
	return nil
}
