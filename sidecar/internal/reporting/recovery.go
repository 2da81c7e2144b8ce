package reporting

import (
	"slices"
	"strconv"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// describeSurvivors returns one row for each set of groups whose data is in the same places.
func describeSurvivors(groups []replica.LeaderlessGroup) (rows []status.Survivors) {
	var numbers [][]string // of each row's groups
	for _, g := range groups {
		row := status.Survivors{
			MostRecent: g.MostRecent,
			Intact:     strings.Join(g.Intact, ","),
			Diverged:   strings.Join(g.Diverged, ","),
			Empty:      strings.Join(g.Empty, ","),
			Unknown:    strings.Join(g.Unknown, ","),
			QuorumLost: g.QuorumLost,
		}
		i := slices.Index(rows, row)
		if i < 0 {
			i = len(rows)
			rows = append(rows, row)
			numbers = append(numbers, nil)
		}
		numbers[i] = append(numbers[i], strconv.Itoa(g.Group))
	}
	for i := range rows {
		rows[i].Groups = strings.Join(numbers[i], ",")
	}
	return rows
}

// adviseRecovery returns the next step that loses the least data, or "" if the cluster needs none.
func adviseRecovery(view replica.Status) string {
	var quarantined []string
	var awaitsOperator, hasSeed bool
	for _, s := range view.Servers {
		if s.HasQuarantine {
			quarantined = append(quarantined, s.Name)
		}
		awaitsOperator = awaitsOperator || s.Alive && s.AwaitsOperator
		hasSeed = hasSeed || s.HasStandaloneData
	}
	keep := ""
	if len(quarantined) > 0 {
		keep = "Keep the corrupt journals in the quarantine directories of " + strings.Join(quarantined, ", ") +
			": they may be the only copies. "
	}
	switch {
	case view.UUID == "" && keep != "" && !hasSeed:
		return keep + "Start all servers. If none has any data left, see `coatcheck journal repair --help`, or restore a backup."
	case awaitsOperator:
		return keep + "Groups have no quorum of intact replicas. Start all servers, and mount any data directory that is missing. " +
			"If that does not help, see `coatcheck cluster accept-data-loss --help`."
	case slices.ContainsFunc(view.Leaderless, func(g replica.LeaderlessGroup) bool { return len(g.Unknown) > 0 }):
		return keep + "Start the stopped servers, and check the network and the shared secret. " +
			"Only if their disks are lost for good, see `coatcheck cluster accept-data-loss --help`."
	}
	return ""
}
