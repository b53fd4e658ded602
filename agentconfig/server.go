package agentconfig

import (
	"time"

	"github.com/nomad-go/nomad/secret"
)

// Server configures a server agent, which schedules allocations. A zero duration or a nil pointer means that the server uses its
// default, unless a garbage collection threshold is configured as "0s".
type Server struct {
	Enabled bool // the agent is a server

	// Cluster.
	BootstrapExpect     int           // number of servers to wait for before electing the first leader
	AuthoritativeRegion string        // region from which all others replicate tokens and policies; empty for the server's own region
	ServerJoin          ServerJoin    // how the server finds other servers at startup
	RejoinAfterLeave    bool          // the server rejoins at startup even if it had left
	StartTimeout        time.Duration `wire:"text"` // startup timeout; 0 for the default, 30s (since 1.10.1)
	LogFile             string        // always empty, even if the configuration file sets it (since 1.10.4)
	OIDCIssuer          Endpoint      // issuer of workload identities; empty for no OIDC discovery (since 1.7)

	// Replaced by ServerJoin in 0.10. If RetryJoin is set, a server moves RetryJoin,
	// RetryMaxAttempts and RetryInterval into ServerJoin, and reports them as zero here. Nomad 2.1
	// has dropped all four settings from the server block.
	StartJoin        []Endpoint    // as in ServerJoin
	RetryJoin        []Endpoint    // as in ServerJoin
	RetryMaxAttempts int           // as in ServerJoin
	RetryInterval    time.Duration // as in ServerJoin

	// Raft.
	DataDir               string         // directory for the server's state; empty for "server" in Config.DataDir
	RaftProtocol          int            // Raft protocol version; default 3
	RaftMultiplier        *int           // scaling factor for Raft timeouts; nil for the default, 1
	RaftSnapshotThreshold *int           // number of log entries that triggers a snapshot
	RaftSnapshotInterval  *time.Duration `wire:"text"` // interval between checks of that threshold
	RaftTrailingLogs      *int           // number of log entries kept after a snapshot
	RaftLogStoreConfig    *RaftLogStore  // Raft log store (since 2.0)

	// RaftBoltConfig holds the BoltDB settings for the Raft log store, and is superseded by
	// RaftLogStoreConfig. Since Nomad 2.0, a server reports nil even if it uses these settings.
	RaftBoltConfig *RaftBolt

	// Clients.
	HeartbeatGrace         time.Duration // how late a heartbeat may be; 0 for the default, 10s
	MinHeartbeatTTL        time.Duration // minimum interval between heartbeats; 0 for the default, 10s
	MaxHeartbeatsPerSecond float64       // target heartbeat rate across all clients; 0 for the default, 50
	FailoverHeartbeatTTL   time.Duration // heartbeat TTL after a leader election; 0 for the default, 5m

	// ClientIntroduction configures introduction tokens for new clients (since 1.11). If it is not
	// set, an agent that has read a configuration file reports an empty block rather than nil.
	ClientIntroduction *ClientIntroduction

	// Scheduling.
	NumSchedulers            *int                 // number of evaluations processed in parallel; nil for the default, one per CPU
	EnabledSchedulers        []string             // schedulers that run; empty for all
	DefaultSchedulerConfig   *SchedulerConfig     // initial settings of a new cluster; nil if not set
	PlanRejectionTracker     PlanRejectionTracker // handling of nodes that reject many plans
	PlanApplyPipeline        int                  // number of plans that may wait for Raft; default 1 (since 2.0.5)
	DeploymentQueryRateLimit float64              // deployment queries per second; 0 for the default, 100

	// Jobs.
	JobDefaultPriority *int   // priority of a job that does not set one; nil for the default, 50
	JobMaxPriority     *int   // maximum job priority; nil for the default, 100
	JobMaxCount        *int   // maximum number of instances of a job; nil for the default, 50000 (since 1.11)
	JobMaxSourceSize   string // maximum size of a job's source that is stored; default 1M, 0 to store none
	JobTrackedVersions int    // number of job versions that are kept; default 6 (since 1.6.2)

	// Events and search.
	EnableEventBroker bool   // the event stream is enabled; default true
	EventBufferSize   int    // number of Raft writes whose events are kept in memory; default 100
	Search            Search // search in the web UI

	// Garbage collection. A threshold is the age at which an object can be removed, and an interval is the time between collections.
	// A threshold that is configured as "0s" decodes as 0, like one that is not set, but Nomad then
	// uses an age of zero instead of the default.
	NodeGCThreshold           time.Duration `wire:"text"` // nodes that are down; 0 for the default, 24h
	JobGCInterval             time.Duration `wire:"text"` // interval between job collections; 0 for the default, 5m
	JobGCThreshold            time.Duration `wire:"text"` // terminal jobs; 0 for the default, 4h
	EvalGCThreshold           time.Duration `wire:"text"` // evaluations, except for batch jobs; 0 for the default, 1h
	BatchEvalGCThreshold      time.Duration `wire:"text"` // evaluations for batch jobs; 0 for the default, 24h
	DeploymentGCThreshold     time.Duration `wire:"text"` // deployments; 0 for the default, 1h
	CSIVolumeClaimGCInterval  time.Duration `wire:"text"` // interval between collections of CSI volume claims; 0 for the default, 5m
	CSIVolumeClaimGCThreshold time.Duration `wire:"text"` // CSI volume claims; 0 for the default, 5m
	CSIPluginGCThreshold      time.Duration `wire:"text"` // CSI plugins; 0 for the default, 1h
	ACLTokenGCThreshold       time.Duration `wire:"text"` // expired ACL tokens; 0 for the default, 1h
	RootKeyGCInterval         time.Duration `wire:"text"` // interval between collections of encryption keys; 0 for the default, 10m
	RootKeyGCThreshold        time.Duration `wire:"text"` // unused encryption keys; 0 for the default, 1h
	RootKeyRotationThreshold  time.Duration `wire:"text"` // age at which a key is rotated, not removed; 0 for the default, 720h

	// Nomad Enterprise.
	LicensePath     string        // license file
	LicenseEnv      secret.Secret // license; the open-source version of Nomad does not redact it
	NonVotingServer bool          // the server is not a Raft voter
	RedundancyZone  string        // redundancy zone
	UpgradeVersion  string        // version for upgrade migrations; empty for the version of Nomad
	NonProduction   bool          // the cluster is not for production (since 2.0)
}

// ClientIntroduction configures how servers treat clients that register for the first time.
type ClientIntroduction struct {
	Enforcement        string        // how a client without a token is treated: none, warn or strict; empty for warn
	DefaultIdentityTTL time.Duration // TTL of a token that is created without one; 0 for the default, 5m
	MaxIdentityTTL     time.Duration // maximum TTL of a token; 0 for the default, 30m
}

// RaftLogStore configures where a server stores the Raft log.
type RaftLogStore struct {
	Backend         string            // boltdb or wal; empty for the default, boltdb
	BoltDB          *RaftBolt         // settings of boltdb; nil if not set
	WAL             *RaftWAL          // settings of wal; nil if not set
	DisableLogCache bool              // the log is not cached in memory
	Verification    *RaftVerification // verification of the stored log; nil if not set
}

// RaftBolt configures BoltDB as the Raft log store.
type RaftBolt struct {
	NoFreelistSync bool // the freelist is not written to disk, which speeds up writes but slows down startup
}

// RaftWAL configures a write-ahead log as the Raft log store.
type RaftWAL struct {
	SegmentSizeMB int // size in MB at which a new segment begins; 0 for the default, 64
}

// RaftVerification configures verification of the Raft log, which detects corruption.
type RaftVerification struct {
	Enabled  bool          // verification is enabled
	Interval time.Duration `wire:"text"` // interval between verifications; 0 for the default, 5m
}

// SchedulerConfig is the scheduler configuration that a new cluster starts with.
type SchedulerConfig struct {
	SchedulerAlgorithm            string     // binpack or spread
	PreemptionConfig              Preemption // kinds of jobs that can preempt others
	MemoryOversubscriptionEnabled bool       // tasks can use more memory than they reserve
	RejectJobRegistration         bool       // only management tokens can register jobs
	PauseEvalBroker               bool       // the evaluation broker is paused
	NodeLimitForFeasibilityChecks int        // number of nodes that are checked for spread; 0 for 100 (since 2.0.1)
	CreateIndex                   uint64     // Raft index; always 0 in an agent's configuration
	ModifyIndex                   uint64     // Raft index; always 0 in an agent's configuration
}

// Preemption selects which kinds of jobs can preempt jobs with a lower priority.
type Preemption struct {
	SystemSchedulerEnabled   bool // system jobs
	SysBatchSchedulerEnabled bool // system batch jobs
	BatchSchedulerEnabled    bool // batch jobs
	ServiceSchedulerEnabled  bool // service jobs
}

// PlanRejectionTracker configures how a server handles nodes that reject many plans.
type PlanRejectionTracker struct {
	Enabled       bool          // nodes that reject too many plans become ineligible
	NodeThreshold int           // number of rejections that makes a node ineligible; default 100
	NodeWindow    time.Duration // period in which rejected plans are counted; default 5m
}

// Search configures searches in the web UI and the API.
//
// The defaults apply only if the configuration has no search block. If it has one, every setting
// that the block leaves out is 0 or false.
type Search struct {
	FuzzyEnabled  bool // fuzzy search is enabled; default true
	LimitQuery    int  // maximum number of objects that a fuzzy search examines; default 20
	LimitResults  int  // maximum number of results; default 100
	MinTermLength int  // minimum length of a search term; default 2
}

// Autopilot configures how servers are added to and removed from Raft. A nil pointer means that the setting is not set.
//
// These are the values of the agent's configuration file. They apply only when a cluster is first
// formed, and an existing cluster ignores them.
type Autopilot struct {
	CleanupDeadServers      *bool         // dead servers are removed periodically; nil for the default, true
	LastContactThreshold    time.Duration // how long a server may go without contact with the leader and still be healthy; default 200ms
	MaxTrailingLogs         int           // how many log entries a server may lag behind and still be healthy; default 250
	MinQuorum               int           // Autopilot removes no server if fewer than this number would remain; 0 for no such limit
	ServerStabilizationTime time.Duration // how long a new server must be healthy before it becomes a voter; default 10s
	EnableRedundancyZones   *bool         // redundancy zones are enabled; Nomad Enterprise
	DisableUpgradeMigration *bool         // upgrade migrations are disabled; Nomad Enterprise
	EnableCustomUpgrades    *bool         // upgrade migrations use UpgradeVersion; Nomad Enterprise
}
