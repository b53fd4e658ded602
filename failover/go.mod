module github.com/nomad-go/nomad/failover

go 1.26.0

require (
	github.com/gorilla/websocket v1.5.0
	github.com/hashicorp/go-cleanhttp v0.5.2
	github.com/hashicorp/nomad/api v0.0.0-20230619092614-e29ad68c588d
	github.com/nomad-go/nomad v0.0.0-20261227051513-30542d421119
)

require (
	github.com/go-json-experiment/json v1.27.2 // indirect
	github.com/hashicorp/cronexpr v1.1.1 // indirect
	github.com/hashicorp/errwrap v1.0.0 // indirect
	github.com/hashicorp/go-multierror v1.1.1 // indirect
	github.com/hashicorp/go-rootcerts v1.0.2 // indirect
	github.com/mitchellh/go-homedir v1.1.0 // indirect
	github.com/mitchellh/mapstructure v1.5.0 // indirect
	golang.org/x/exp v0.0.0-20230108222341-4b8118a2686a // indirect
)

replace github.com/nomad-go/nomad => ../
