package failover_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/failover"
)

// issue returns a certificate for a name with its chain. If issuer is nil, it signs itself.
func issue(t *testing.T, name string, issuer *tls.Certificate) *tls.Certificate {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: name},
		DNSNames:              []string{name},
		IsCA:                  true,
		BasicConstraintsValid: true,
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(time.Hour),
	}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: private}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, public, issuer.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Certificate{Certificate: append([][]byte{der}, issuer.Certificate...), PrivateKey: private, Leaf: leaf}
}

// After a failover, a WebSocket must accept the same certificates as all other requests.
func TestCertificatesOfWebSockets(t *testing.T) {
	const client, server = "client.global.nomad", "server.global.nomad"
	authority := issue(t, "authority", nil)
	authorityPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: authority.Leaf.Raw})
	for name, test := range map[string]struct {
		serverName string
		insecure   bool
		cert       *tls.Certificate
		isAccepted bool
	}{
		"client agent":              {client, false, issue(t, client, authority), true},
		"server":                    {client, false, issue(t, server, authority), true},
		"intermediate authority":    {client, false, issue(t, server, issue(t, "intermediate", authority)), true},
		"without verification":      {client, true, issue(t, "other", nil), true},
		"server of another region":  {client, false, issue(t, "server.eu.nomad", authority), false},
		"unknown authority":         {client, false, issue(t, server, nil), false},
		"client in place of server": {server, false, issue(t, client, authority), false},
		"names of another kind":     {"client.example", false, issue(t, "server.example", authority), false},
	} {
		t.Run(name, func(t *testing.T) {
			a := newAgent(t)
			a.TLS = &tls.Config{Certificates: []tls.Certificate{*test.cert}, ClientAuth: tls.RequireAnyClientCert}
			a.StartTLS()
			cert, key := a.keyPair(t)
			config := &api.Config{Address: a.URL, TLSConfig: &api.TLSConfig{
				CACertPEM: authorityPEM, ClientCertPEM: cert, ClientKeyPEM: key,
				TLSServerName: test.serverName, Insecure: test.insecure,
			}}
			if test.isAccepted {
				config.Address = strings.Replace(deadAddress(t), "http", "https", 1) + "," + a.URL
				official := newClient(t, config)
				listJobs(t, official)
				exec(t, official)
				return
			}
			_, err := tryExec(t.Context(), newClient(t, config, nomad.WithRetries(0)))
			if !errors.As(err, new(*tls.CertificateVerificationError)) {
				t.Errorf("error = %v; want a certificate error", err)
			}
			if a.last("") != nil {
				t.Error("the agent got a request")
			}
		})
	}
}

func TestFilesHaveALimit(t *testing.T) {
	a := newAgent(t)
	a.StartTLS()
	cert, key := a.keyPair(t)
	certFile, keyFile := writeFile(t, cert), writeFile(t, key)
	padding := bytes.Repeat([]byte("\n"), 4<<20-len(cert))
	atLimit := writeFile(t, slices.Concat(padding, cert))
	large := writeFile(t, slices.Concat(padding, cert, []byte("\n")))
	for _, config := range []api.TLSConfig{
		{CACert: large},
		{CAPath: filepath.Dir(large)},
		{ClientCert: large, ClientKey: keyFile},
		{ClientCert: certFile, ClientKey: large},
	} {
		_, err := failover.NewClient(&api.Config{Address: a.URL, TLSConfig: &config})
		if want := large + ": the file is too large: the limit is 4 MiB"; err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%+v: got %v; want %s", config, err, want)
		}
	}
	// A file that another field overrides is not read.
	for _, config := range []api.TLSConfig{
		{CACert: atLimit, CAPath: filepath.Dir(large)},
		{CACertPEM: cert, CAPath: filepath.Dir(large)},
	} {
		listJobs(t, newClient(t, &api.Config{Address: a.URL, TLSConfig: &config}))
	}
}

// An empty file must not count as no file, which would mean the system's authorities or no
// certificate.
func TestFilesWithoutCertificates(t *testing.T) {
	empty, text := writeFile(t, nil), writeFile(t, []byte("text"))
	for _, config := range []api.TLSConfig{
		{CACert: empty},
		{CACert: text},
		{CAPath: filepath.Dir(empty)},
		{CAPath: filepath.Join(t.TempDir(), "missing")},
		{ClientCert: empty, ClientKey: empty},
	} {
		_, got := failover.NewClient(&api.Config{Address: "https://127.0.0.1:1", TLSConfig: &config})
		_, official := api.NewClient(&api.Config{Address: "https://127.0.0.1:1", TLSConfig: &config})
		if got == nil || official == nil {
			t.Errorf("%+v: got %v, and %v from the official client; want two errors", config, got, official)
		} else if path := config.CACert + config.CAPath; !strings.Contains(got.Error(), path) {
			t.Errorf("%+v: got %v; want an error that names %s", config, got, path)
		}
	}
}

func TestFolderOfAuthorities(t *testing.T) {
	a := newAgent(t)
	a.StartTLS()
	cert, _ := a.keyPair(t)
	other := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issue(t, "other", nil).Certificate[0]})
	folder := t.TempDir()
	err := os.CopyFS(folder, fstest.MapFS{
		"a.pem":     {Data: bytes.TrimSpace(other)},
		"sub/b.pem": {Data: cert},
	})
	if err != nil {
		t.Fatal(err)
	}
	listJobs(t, newClient(t, &api.Config{Address: a.URL, TLSConfig: &api.TLSConfig{CAPath: folder}}))
}
