package failover

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad/internal/bom"
)

// readTLSFiles returns a copy of config that has the contents of its files in place of their paths,
// because the official client would read a file of any size. It reads only the files that the
// official client would use, and each of them once, because a file can be a pipe.
//
// The contents are checked here, since the official client takes an empty text for an unset one.
func readTLSFiles(config *api.TLSConfig) (*api.TLSConfig, error) {
	if config == nil {
		return nil, nil
	}
	loaded := *config
	var err error
	if config.ClientCert != "" && config.ClientKey != "" {
		if loaded.ClientCertPEM, err = bom.ReadFile(config.ClientCert); err != nil {
			return nil, err
		}
		if loaded.ClientKeyPEM, err = bom.ReadFile(config.ClientKey); err != nil {
			return nil, err
		}
		if _, err = tls.X509KeyPair(loaded.ClientCertPEM, loaded.ClientKeyPEM); err != nil {
			return nil, err
		}
		loaded.ClientCert = ""
		loaded.ClientKey = ""
	}
	switch {
	case config.CACert != "":
		loaded.CACertPEM, err = readAuthorities("Error loading CA File", config.CACert)
		loaded.CACert = ""
	case config.CAPath != "" && len(config.CACertPEM) == 0:
		// CAPath stays set. It counts only if the folder has no files, and then nothing is trusted.
		loaded.CACertPEM, err = readAuthoritiesIn(config.CAPath)
	}
	return &loaded, err
}

// readAuthoritiesIn joins all files in a folder and its subfolders. As in the official client, each
// of them must contain a certificate.
func readAuthoritiesIn(folder string) ([]byte, error) {
	var all []byte
	err := filepath.WalkDir(folder, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := readAuthorities("Error loading CA Path", path)
		all = append(append(all, text...), '\n')
		return err
	})
	return all, err
}

// readAuthorities reads a file that must contain a certificate. Its errors begin with prefix,
// so that a program sees the same beginning as with the official client.
func readAuthorities(prefix, path string) ([]byte, error) {
	text, err := bom.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", prefix, err)
	}
	if !x509.NewCertPool().AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s: %s has no PEM certificate", prefix, path)
	}
	return text, nil
}

// acceptServers makes a configuration that expects the certificate of a client agent, such as
// client.global.nomad, also accept the certificate of a server in the same region. It leaves any
// other configuration as it is.
//
// A nomad.Client does the same for its own connections, so that it can fail over from a client agent
// to a server. WebSockets must be able to follow it there, but the official client dials them.
func acceptServers(config *tls.Config) {
	region, isClient := strings.CutPrefix(config.ServerName, "client.")
	if !isClient || !strings.HasSuffix(region, ".nomad") || config.InsecureSkipVerify {
		return
	}
	// Package tls can verify only one name, so VerifyConnection replaces its check.
	config.InsecureSkipVerify = true
	config.VerifyConnection = func(state tls.ConnectionState) error {
		certs := state.PeerCertificates
		options := x509.VerifyOptions{
			DNSName:       config.ServerName,
			Roots:         config.RootCAs,
			Intermediates: x509.NewCertPool(),
		}
		if server := "server." + region; certs[0].VerifyHostname(server) == nil {
			options.DNSName = server
		}
		for _, cert := range certs[1:] {
			options.Intermediates.AddCert(cert)
		}
		if _, err := certs[0].Verify(options); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: certs, Err: err}
		}
		return nil
	}
}
