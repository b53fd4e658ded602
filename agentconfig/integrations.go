package agentconfig

import (
	"time"

	"github.com/nomad-go/nomad/secret"
)

// Consul configures how an agent uses a Consul cluster. A nil pointer means that the setting is not set.
type Consul struct {
	Name string // name of the cluster; default "default" (since 1.7)

	// The Consul agent.
	Addr      Endpoint      // HTTP address
	GRPCAddr  Endpoint      // gRPC address; empty for port 8502 on the host of Addr
	Namespace string        // namespace for all requests; empty for none
	Auth      secret.Secret // user and password for HTTP basic authentication; not redacted by the agent
	Token     secret.Secret // ACL token; redacted by the agent
	Timeout   time.Duration // request timeout; default 5s

	// TLS.
	EnableSSL  *bool  // requests use TLS
	VerifySSL  *bool  // Consul's certificate is verified
	ShareSSL   *bool  // the TLS settings are shared with Connect-native applications
	CAFile     string // CA certificate file
	GRPCCAFile string // CA certificate file for gRPC
	CertFile   string // certificate file
	KeyFile    string // private key file

	// Discovery of Nomad agents.
	AutoAdvertise      *bool    // the agent registers itself in Consul
	ChecksUseAdvertise *bool    // Consul checks the advertised address instead of the bind address
	ServerAutoJoin     *bool    // servers find other servers in Consul
	ClientAutoJoin     *bool    // clients find servers in Consul
	Tags               []string `wire:"free"` // tags of the services that the agent registers

	// Service registration of a server.
	ServerServiceName            string // name of the service; default nomad
	ServerHTTPCheckName          string // name of the HTTP check; default Nomad Server HTTP Check
	ServerRPCCheckName           string // name of the RPC check; default Nomad Server RPC Check
	ServerSerfCheckName          string // name of the gossip check; default Nomad Server Serf Check
	ServerFailuresBeforeCritical int    // failures before a check becomes critical (since 1.7.3)
	ServerFailuresBeforeWarning  int    // failures before a check becomes a warning (since 1.7.3)

	// Service registration of a client.
	ClientServiceName            string // name of the service; default nomad-client
	ClientHTTPCheckName          string // name of the HTTP check; default Nomad Client HTTP Check
	ClientFailuresBeforeCritical int    // failures before a check becomes critical (since 1.7.3)
	ClientFailuresBeforeWarning  int    // failures before a check becomes a warning (since 1.7.3)

	// Workloads.
	ServiceIdentity           *Identity // Consul workload identity for services (since 1.7)
	ServiceIdentityAuthMethod string    // auth method for services; default nomad-workloads (since 1.7)
	TaskIdentity              *Identity // Consul workload identity for tasks (since 1.7)
	TaskIdentityAuthMethod    string    // auth method for tasks; default nomad-workloads (since 1.7)
	AllowUnauthenticated      *bool     // jobs can be submitted without a Consul token (until 1.9)
}

// Vault configures how an agent uses a Vault cluster. A nil pointer means that the setting is not set.
type Vault struct {
	Name    string // name of the cluster; default "default" (since 1.7)
	Enabled *bool  // the Vault integration is enabled

	// Cluster.
	Addr                Endpoint      // URL; default https://vault.service.consul:8200
	Namespace           string        // namespace for all requests; empty for none
	Token               secret.Secret // the server's Vault token; redacted by the agent until 1.9, and always empty since 1.10
	ConnectionRetryIntv time.Duration // interval between connection attempts; default 30s; reported but ignored since 1.10

	// TLS.
	TLSSkipVerify *bool  // Vault's certificate is not verified
	TLSServerName string // name expected in Vault's certificate; empty for the host of the URL
	TLSCaFile     string // CA certificate file
	TLSCaPath     string // directory of CA certificates
	TLSCertFile   string // certificate file
	TLSKeyFile    string // private key file

	// Role is the default role for jobs that do not name one. In Nomad 1.6, it is instead the role
	// from which servers derive Vault tokens for tasks. From 1.7 to 1.9, it serves both purposes.
	Role string

	// Workloads.
	JWTAuthBackendPath   string        // path of the auth method; default jwt-nomad (since 1.7)
	DefaultIdentity      *Identity     // Vault workload identity for tasks (since 1.7)
	TaskTokenTTL         time.Duration `wire:"text"` // TTL of task tokens; 0 for the default (until 1.9)
	AllowUnauthenticated *bool         // jobs can be submitted without a Vault token (until 1.9)
}

// Identity configures a workload identity for Consul or Vault. A nil pointer means that the setting is not set.
type Identity struct {
	Audience    []string          // intended recipients (the aud claim)
	Env         *bool             // the identity is exposed to tasks in an environment variable
	File        *bool             // the identity is exposed to tasks in a file
	Filepath    string            // path of that file; empty for the default (since 1.9)
	TTL         *time.Duration    // how long the identity is valid
	ExtraClaims map[string]string `wire:"free"` // additional claims (since 1.8.3)
}

// Telemetry configures which metrics an agent collects and where it sends them.
type Telemetry struct {
	CollectionInterval         time.Duration `wire:"text"` // interval between collections; default 1s
	InMemoryCollectionInterval time.Duration `wire:"text"` // period that one sample of the metrics API covers; default 10s (since 1.7.7)
	InMemoryRetentionPeriod    time.Duration `wire:"text"` // how long samples are kept; default 1m (since 1.7.7)

	// Metrics.
	PublishAllocationMetrics           bool     // allocation metrics are published
	PublishNodeMetrics                 bool     // node metrics are published
	IncludeAllocMetadataInMetrics      bool     // allocation metadata is added as labels (since 1.9)
	AllowedMetadataKeysInMetrics       []string // metadata keys that are allowed as labels (since 1.9)
	DisableDispatchedJobSummaryMetrics bool     // no summary metrics for dispatched jobs
	DisableQuotaUtilizationMetrics     bool     // no quota utilization metrics (since 1.8.1)
	DisableAllocationHookMetrics       bool     // no allocation hook metrics (since 1.9.4)
	DisableRPCRateMetricsLabels        bool     // no label for the caller of an RPC
	PrefixFilter                       []string // prefixes of metric names to allow (+) or block (-)
	FilterDefault                      *bool    // metrics that match no prefix are sent; nil if not set

	// The "host" label of metrics. If both fields are true and a destination is enabled, the node
	// name can become part of the names of gauges instead of a label.
	DisableHostname bool // metrics do not get the hostname as a label
	UseNodeName     bool // the label holds the node name instead of the hostname

	// Destinations. An empty address disables the destination.
	PrometheusMetrics bool     // the metrics API supports the Prometheus format
	StatsiteAddr      string   // address of statsite
	StatsdAddr        string   // address of statsd
	DataDogAddr       string   // address of DataDog's statsd
	DataDogTags       []string `wire:"free"` // tags added to all metrics for DataDog

	// Circonus: API.
	CirconusAPIToken           secret.Secret // token; redacted by the agent
	CirconusAPIApp             string        // application associated with the token; empty for nomad
	CirconusAPIURL             Endpoint      // URL; empty for the default
	CirconusSubmissionInterval time.Duration `wire:"text"` // interval between submissions; 0 for 10s

	// Circonus: check.
	CirconusCheckSubmissionURL         secret.Secret // URL of an existing check, which holds a secret
	CirconusCheckID                    string        // ID of an existing check
	CirconusCheckForceMetricActivation string        // whether inactive metrics are activated: true or false
	CirconusCheckInstanceID            string        // source of the metrics; empty for host and application
	CirconusCheckSearchTag             string        `wire:"free"` // tag used to find the check
	CirconusCheckTags                  string        `wire:"free"` // tags of the check, separated by commas
	CirconusCheckDisplayName           string        // display name; empty for "Nomad"

	// Circonus: broker.
	CirconusBrokerID        string // broker ID; empty for any broker
	CirconusBrokerSelectTag string // tag used to select the broker
}
