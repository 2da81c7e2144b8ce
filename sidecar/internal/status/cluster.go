package status

// Cluster describes the local node and, on request, the other nodes.
type Cluster struct {
	ID             string `json:"id"`
	Name           string `json:"name"` // of this node
	Role           string `json:"role"` // of this node
	Ready          bool   `json:"ready"`
	NotReadyReason string `json:"not_ready_reason"`
	SafeToStop     bool   `json:"safe_to_stop"`
	NotSafeReason  string `json:"not_safe_reason"`
	Groups         int    `json:"groups"`
	Leaderless     int    `json:"leaderless"` // groups without a leader that this node can reach

	*Membership         // nil without Query.Members, or if MembersError is set
	MembersError string `json:"members_error,omitempty"`
}

// AvailableGroups returns the number of groups whose leader this node can reach.
func (c *Cluster) AvailableGroups() int { return c.Groups - c.Leaderless }

// Membership is the cluster as this server, or one of this agent's servers, sees it.
type Membership struct {
	UUID            string   `json:"uuid"` // empty before the bootstrap
	Version         int64    `json:"version"`
	Replicas        int      `json:"replicas"`
	UnderReplicated int      `json:"under_replicated"`
	Rebalancing     int      `json:"rebalancing"`
	CriticalZone    string   `json:"critical_zone"`
	Servers         []Server `json:"servers"`
	Agents          int      `json:"agents"`                   // those that are connected
	AgentVersions   []string `json:"agent_versions,omitempty"` // the distinct ones, sorted
	AgentList       []Agent  `json:"agent_list,omitempty"`     // only with Query.Details

	VanishedAgents []VanishedAgent `json:"vanished_agents,omitempty"`

	Survivors      []Survivors `json:"survivors,omitempty"`       // of the groups without a leader
	RecoveryAdvice string      `json:"recovery_advice,omitempty"` // set if an operator has to act
}

// Survivors tells which servers have the data of some groups. Its lists are separated by commas.
type Survivors struct {
	Groups     string `json:"groups"`
	MostRecent string `json:"most_recent"` // the server with the most recent log, if any has data
	Intact     string `json:"intact"`
	Diverged   string `json:"diverged"`
	Empty      string `json:"empty"`
	Unknown    string `json:"unknown"`
	QuorumLost bool   `json:"quorum_lost"` // too few voters still exist to elect a leader
}

// Server is a server of the cluster.
type Server struct {
	Name           string `json:"name"`
	Zone           string `json:"zone"`
	Address        string `json:"address"`
	Version        string `json:"version"` // empty unless it is connected to this node
	State          string `json:"state"`   // member, leaving or non-member
	Self           bool   `json:"self"`
	Alive          bool   `json:"alive"`
	Eligible       bool   `json:"eligible"` // for leadership
	AwaitsOperator bool   `json:"awaits_operator"`
	LastContactMS  *int64 `json:"last_contact_ms"` // nil if there has been none
	LeaderGroups   int    `json:"leader_groups"`
	VoterGroups    int    `json:"voter_groups"`
	LaggingGroups  int    `json:"lagging_groups"`
	HasQuarantine  bool   `json:"has_quarantine"` // it has set a corrupt journal aside
	FsyncMS        int64  `json:"fsync_ms"`       // see Disk.FsyncMS
}

// Health is the most serious condition of a server.
type Health string

// The conditions of a server, most serious first.
const (
	HealthDown           Health = "down"
	HealthAwaitsOperator Health = "needs an operator"
	HealthIneligible     Health = "draining or on probation"
	HealthLagging        Health = "lagging"
	HealthOK             Health = "healthy"
)

// Health returns the server's most serious condition.
func (s Server) Health() Health {
	switch {
	case !s.Alive:
		return HealthDown
	case s.AwaitsOperator:
		return HealthAwaitsOperator
	case !s.Eligible:
		return HealthIneligible
	case s.LaggingGroups > 0:
		return HealthLagging
	}
	return HealthOK
}

// IsHealthy reports whether nothing is wrong with the server.
func (s Server) IsHealthy() bool { return s.Health() == HealthOK }

// Agent is an agent of the cluster. Several may have the same name.
type Agent struct {
	Name    string `json:"name"`
	Self    bool   `json:"self"`
	Version string `json:"version"` // empty if it is unknown
}

// VanishedAgent is an agent that has disconnected within the last ten minutes without stopping cleanly.
type VanishedAgent struct {
	Name    string `json:"name"`
	IP      string `json:"ip"`
	SinceMS int64  `json:"since_ms"`
}
