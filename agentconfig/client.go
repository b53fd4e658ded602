package agentconfig

import (
	"time"

	"github.com/nomad-go/nomad/secret"
)

// Client configures a client agent, which runs allocations.
type Client struct {
	Enabled bool // the agent is a client

	// Node.
	NodeClass         string                   // arbitrary text for use in constraints
	NodePool          string                   // node pool; default "default"
	Meta              map[string]string        `wire:"free"` // metadata
	Options           map[string]secret.Secret // fingerprinter and driver options by name; they may be secret
	DefaultIneligible bool                     // a new node is not eligible for scheduling (since 2.0.3)
	NoHostUUID        bool                     // the node ID is random, not derived from the host's; default true
	NodeMaxAllocs     int                      // maximum number of allocations on the node; 0 for no limit (since 1.10.2)
	IntroToken        secret.Secret            // token to register a new node; not redacted by the agent (since 1.11)

	// Servers.
	Servers    []string   `wire:"free"` // addresses of servers, each host:port
	ServerJoin ServerJoin // how the client finds servers at startup

	// Directories and the log file. The default directories depend on DataDir.
	StateDir            string // client state
	AllocDir            string // allocation data
	AllocMountsDir      string // mount points for allocation data (since 1.8)
	HostVolumesDir      string // dynamic host volumes (since 1.10)
	HostVolumePluginDir string // plugins for dynamic host volumes (since 1.10)
	CommonPluginDir     string // common plugins (since 1.11)
	LogFile             string // always empty, even if the configuration file sets it (since 1.10.4)

	// Resources that override what the fingerprinters detect. With 0 or an empty value, the detected value is used.
	CpuCompute          int      // total CPU in MHz
	CpuDisableDmidecode bool     // CPU speed is measured without dmidecode (since 1.9.7)
	MemoryMB            int      // total memory in MB
	DiskTotalMB         int      // total disk in MB
	DiskFreeMB          int      // free disk in MB; reported but ignored since 1.11.1
	NetworkSpeed        int      // network speed in Mbit/s
	ReservableCores     string   // cores that jobs can reserve, such as 0-3,8 (since 1.7)
	ReserveableCores    string   // ReservableCores under its older name (until 1.6)
	Reserved            Reserved // resources that jobs cannot use

	// Network.
	NetworkInterface               string        // interface to fingerprint; empty for the interface of the default route
	PreferredAddressFamily         string        // ipv4 or ipv6; empty for no preference (since 1.8.2)
	MinDynamicPort, MaxDynamicPort int           // range of dynamic ports; default 20000 to 32000
	ClientMinPort, ClientMaxPort   int           // ports for plugins; default 14000 to 14512
	HostNetworks                   []HostNetwork // named networks of the host
	BindWildcardDefaultHostNetwork bool          // mapped ports bind to all addresses; always true, because it cannot be turned off
	BridgeNetworkName              string        // name of the bridge for bridge networking; empty for the default, nomad
	BridgeNetworkSubnet            string        // IPv4 subnet of the bridge; empty for the default, 172.26.64.0/20
	BridgeNetworkSubnetIPv6        string        // IPv6 subnet of the bridge; empty for none (since 1.9)
	BridgeNetworkHairpinMode       bool          // hairpin mode is enabled on the bridge
	CNIPath                        string        // directories of CNI plugins, separated by colons
	CNIConfigDir                   string        // directory of CNI network configurations; default /opt/cni/config
	NomadServiceDiscovery          bool          // Nomad's own service discovery is enabled; default true

	// Tasks.
	MaxKillTimeout    time.Duration     `wire:"text"` // maximum kill timeout of a task; default 30s
	DisableRemoteExec bool              // remote execution in allocations (alloc exec) is disabled
	ChrootEnv         map[string]string // maps paths on the host to paths in a task's chroot

	// CgroupParent is the parent of the cgroups that Nomad creates, or empty for Nomad's default.
	// Since Nomad 1.7, agents report it but ignore it.
	CgroupParent string

	HostVolumes    []HostVolume // host directories that jobs can mount
	TemplateConfig Template     // template rendering
	Artifact       Artifact     // artifact downloads
	Users          Users        // dynamic users for tasks (since 1.8)

	// Fingerprinters with a configuration block (since 1.11.2).
	Fingerprinters []Fingerprint

	// How the node is drained when the agent stops; nil if it is not drained.
	Drain *Drain

	// Garbage collection of terminal allocations.
	GCInterval            time.Duration // interval between collections; default 1m
	GCParallelDestroys    int           // number of allocations removed in parallel; default 2
	GCDiskUsageThreshold  float64       // disk usage in percent that triggers a collection; default 80
	GCInodeUsageThreshold float64       // inode usage in percent that triggers a collection; default 70
	GCMaxAllocs           int           // number of allocations that triggers a collection; default 50
	GCVolumesOnNodeGC     bool          // when servers remove the node, they remove its dynamic host volumes too (since 1.10.2)
}

// Reserved lists the resources of a client that are withheld from jobs.
type Reserved struct {
	CPU           int    // CPU in MHz
	Cores         string // cores, such as 0-3,8
	MemoryMB      int    // memory in MB
	DiskMB        int    // disk in MB
	ReservedPorts string // ports, such as 22,80,8500-8600
}

// HostVolume is a directory on the host that jobs can mount.
type HostVolume struct {
	Name     string // name
	Path     string // directory
	ReadOnly bool   // the volume is read-only
	ID       string // always empty, because only dynamic host volumes have an ID (since 1.10)
}

// HostNetwork is a network on the host that jobs can select by name.
type HostNetwork struct {
	Name          string // name
	CIDR          string // address range of the network
	Interface     string // network interface
	ReservedPorts string // ports that jobs cannot use on it, such as 22,80
}

// Drain configures how a client drains its node when the agent stops. It corresponds to the drain_on_shutdown block.
type Drain struct {
	Deadline         *time.Duration `wire:"text"` // deadline for allocations to stop; nil for the default, 1h
	IgnoreSystemJobs *bool          // allocations of system jobs keep running; nil for false
	Force            *bool          // all allocations stop immediately, regardless of the migrate block; nil for false
}

// Fingerprint configures the fingerprinter for a cloud environment.
type Fingerprint struct {
	Name             string        // name, such as env_aws
	RetryInterval    time.Duration // interval between attempts
	RetryIntervalHCL time.Duration `wire:"text"` // RetryInterval in the configuration file
	RetryAttempts    int           // number of retries; -1 for no limit
	ExitOnFailure    *bool         // the agent exits if the last attempt fails; nil if not set
}

// Users is the range of users that a client creates for tasks.
type Users struct {
	MinDynamicUser int // lowest user and group ID; default 80000, -1 to disable
	MaxDynamicUser int // highest user and group ID; default 89999, -1 to disable
}

// Template configures how a client renders templates.
type Template struct {
	DisableSandbox       bool     // templates can read files on the host
	FunctionDenylist     []string // functions that templates cannot use
	FunctionBlacklist    []string // older name of FunctionDenylist; reported but ignored, so it blocks no function
	UseClientConsulToken bool     // templates use the client's own Consul token (since 2.0.4)

	// Maximum age of stale Consul data that templates accept; default 87600h in Nomad 2.0.
	MaxStale    *time.Duration
	MaxStaleHCL time.Duration `wire:"text"` // MaxStale in the configuration file; always 0 since 1.6.10 and 1.7.7

	// How long a blocking query waits for a change; default 5m in Nomad 2.0.
	BlockQueryWaitTime    *time.Duration
	BlockQueryWaitTimeHCL time.Duration `wire:"text"` // BlockQueryWaitTime in the configuration file; always 0 since 1.6.10 and 1.7.7

	// How often a Vault secret without a lease is read again; default 5m (since 2.0.4).
	VaultDefaultLeaseDuration    *time.Duration
	VaultDefaultLeaseDurationHCL time.Duration `wire:"text"` // always 0, even if the configuration file sets it

	// How long data must stay unchanged before a template is rendered (both since 1.9).
	Wait       *Wait // for templates without a wait block; default 5s to 4m in Nomad 2.0
	WaitBounds *Wait // limits for templates with a wait block; nil for no limits

	// Retries after an error; in Nomad 2.0 the default is 12 attempts, with a backoff from 250ms to 1m.
	ConsulRetry *Retry // for requests to Consul
	VaultRetry  *Retry // for requests to Vault
	NomadRetry  *Retry // for requests to Nomad
}

// Wait limits how long data must stay unchanged before a template is rendered.
type Wait struct {
	Min    *time.Duration // minimum wait; nil if not set
	MinHCL time.Duration  `wire:"text"` // Min in the configuration file
	Max    *time.Duration // maximum wait; nil if not set
	MaxHCL time.Duration  `wire:"text"` // Max in the configuration file
}

// Retry configures how often a failed request is retried, and with what backoff.
type Retry struct {
	Attempts      *int           // number of attempts; 0 for no limit, nil if not set
	Backoff       *time.Duration // initial backoff, which doubles with each attempt; nil if not set
	BackoffHCL    time.Duration  `wire:"text"` // Backoff in the configuration file (since 1.9)
	MaxBackoff    *time.Duration // maximum backoff; 0 for no limit, nil if not set
	MaxBackoffHCL time.Duration  `wire:"text"` // MaxBackoff in the configuration file (since 1.9)
}

// Artifact sets the limits for artifact downloads.
type Artifact struct {
	// Download timeouts, by type of source; default 30m each.
	HTTPReadTimeout time.Duration `wire:"text"` // HTTP
	GCSTimeout      time.Duration `wire:"text"` // Google Cloud Storage
	GitTimeout      time.Duration `wire:"text"` // Git
	HgTimeout       time.Duration `wire:"text"` // Mercurial
	S3Timeout       time.Duration `wire:"text"` // S3

	HTTPMaxSize                 string // maximum size of an HTTP download; default 100GB
	DecompressionSizeLimit      string // maximum size of an unpacked archive; default 100GB
	DecompressionFileCountLimit int    // maximum number of files in an archive; default 4096

	DisableArtifactInspection     bool     // artifacts are not checked for paths that escape the sandbox (since 1.10.5)
	DisableFilesystemIsolation    bool     // downloads are not confined to the task directory
	FilesystemIsolationExtraPaths []string // additional paths that downloads can access (since 1.8)
	SetEnvironmentVariables       string   // comma-separated names of the agent's environment variables that downloads inherit
}
