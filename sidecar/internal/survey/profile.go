package survey

// Profile is what a host must know of a server to join its cluster. The CBOR keys are permanent.
type Profile struct {
	Version string `cbor:"1,keyasint,omitzero"`
	Gossip  string `cbor:"2,keyasint,omitzero"` // its advertised address
	Peer    string `cbor:"3,keyasint,omitzero"` // likewise

	SiteUser string            `cbor:"4,keyasint,omitzero"`
	Aliases  map[string]string `cbor:"5,keyasint,omitzero"`
	Tenants  map[string]Tenant `cbor:"6,keyasint,omitzero"` // including the default one
	MaxFrame int64             `cbor:"7,keyasint,omitzero"`
	MaxReply int64             `cbor:"8,keyasint,omitzero"`
	Eviction string            `cbor:"9,keyasint,omitzero"`

	MemoryLimit int64 `cbor:"10,keyasint,omitzero"` // 0 if unlimited
	MemoryBytes int64 `cbor:"11,keyasint,omitzero"` // what its replicas take
	IsEncrypted bool  `cbor:"12,keyasint,omitzero"` // its journal

	// JoinedAt is the version of the membership when `coatcheck cluster join` set the server up, and
	// otherwise 0. While that is still the current version, the server cannot have been added and removed.
	JoinedAt uint64 `cbor:"13,keyasint,omitzero"`
}

// Tenant is the part of a tenant's settings that concerns other nodes.
type Tenant struct {
	MemoryLimit int64  `cbor:"1,keyasint,omitzero"`
	Group       string `cbor:"2,keyasint,omitzero"`
}

// Probe names the ports of a future server, at which a transport.ProbeListener is waiting.
type Probe struct {
	ID     string `cbor:"1,keyasint,omitzero"`
	Gossip string `cbor:"2,keyasint,omitzero"`
	Peer   string `cbor:"3,keyasint,omitzero"`
}

// ProbeResult tells which paths work. An agent tests only the peer port.
type ProbeResult struct {
	IsServer          bool `cbor:"1,keyasint,omitzero"`
	ReachesPeerPort   bool `cbor:"2,keyasint,omitzero"`
	ReachesGossipPort bool `cbor:"3,keyasint,omitzero"`
	HasDatagram       bool `cbor:"4,keyasint,omitzero"` // from the future server
}
