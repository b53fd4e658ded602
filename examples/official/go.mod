module github.com/nomad-go/nomad/examples/official

go 1.27.0

require (
	github.com/hashicorp/nomad/api v0.0.0-20261016150620-df630b26e78a
	github.com/nomad-go/nomad v0.0.0
	github.com/nomad-go/nomad/failover v0.0.0
)

require (
	github.com/go-viper/mapstructure/v2 v2.6.0 // indirect
	github.com/gorilla/websocket v1.5.3 // indirect
	github.com/hashicorp/cronexpr v1.1.3 // indirect
	github.com/hashicorp/go-cleanhttp v0.5.2 // indirect
	github.com/hashicorp/go-rootcerts v1.1.0 // indirect
	github.com/mitchellh/go-homedir v1.1.0 // indirect
	golang.org/x/text v0.45.0 // indirect
)

replace github.com/nomad-go/nomad => ../..

replace github.com/nomad-go/nomad/failover => ../../failover
