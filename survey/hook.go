package survey

import (
	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/surveyhook"
)

func init() {
	surveyhook.Read = readSettings
	surveyhook.IsRemovable = func(server any) bool { return server.(RegionServer).isRemovable }
	surveyhook.ForLook = Option{func(s *settings) error {
		s.waitOption = ""
		return nil
	}}
}

// readSettings implements surveyhook.Read.
func readSettings(function string, client *nomad.Client, opts any) (surveyhook.Settings, error) {
	s, err := newLookSettings(function, []*nomad.Client{client}, opts.([]Option))
	if err != nil {
		return surveyhook.Settings{}, err
	}
	s.avoidsProxies = true
	read := surveyhook.Settings{
		OnWait:           s.onWait,
		AcceptsUnchecked: s.acceptsUnchecked,
		Timeout:          s.timeout,
		Regions:          s.regions,
		Addresses:        s.guessAddresses,
		AreGuessed:       s.address == nil,
	}
	if read.OnWait == nil {
		read.OnWait = func(error) {}
	}
	return read, nil
}
