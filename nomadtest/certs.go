package nomadtest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/nomad-go/nomad"
)

// An authority is the CA that issues a cluster's certificates. They are valid for ten years,
// because tests with simulated time can span years.
type authority struct {
	mu     sync.Mutex
	cert   *x509.Certificate
	key    *ecdsa.PrivateKey
	serial int64

	client nomad.TLS // PEM-encoded settings for Cluster.Client
	folder string    // directory for TLSFiles; empty until first needed
}

func newAuthority() *authority {
	a := &authority{}
	a.renew()
	return a
}

// renew replaces the CA's key and certificate, and issues a new client certificate.
func (a *authority) renew() {
	a.key = newKey()
	template := a.template("nomadtest authority")
	template.IsCA = true
	template.BasicConstraintsValid = true
	template.KeyUsage = x509.KeyUsageCertSign
	der := must(x509.CreateCertificate(rand.Reader, template, template, &a.key.PublicKey, a.key))
	a.cert = must(x509.ParseCertificate(der))
	cert, key := a.issue("client.global.nomad", x509.ExtKeyUsageClientAuth)
	a.client = nomad.TLS{CAPEM: encode("CERTIFICATE", der), CertPEM: cert, KeyPEM: nomad.NewSecret(string(key))}
}

func newKey() *ecdsa.PrivateKey { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

func encode(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func (a *authority) template(name string) *x509.Certificate {
	a.serial++
	return &x509.Certificate{
		SerialNumber: big.NewInt(a.serial),
		Subject:      pkix.Name{CommonName: name},
		NotBefore:    time.Now().Add(-time.Hour),
		NotAfter:     time.Now().AddDate(10, 0, 0),
	}
}

// checkCertificateName returns an error if the agent uses TLS, and its region cannot be a part of the
// name in its certificate.
func (s *spec) checkCertificateName() error {
	if s.tls && strings.ContainsFunc(s.region, func(r rune) bool { return r > unicode.MaxASCII }) {
		return fmt.Errorf("Region(%q): with TLS, the region must be ASCII, because it is a part of the DNS name in the agent's certificate", s.region)
	}
	return nil
}

// issue returns a new certificate for name and its private key, both PEM-encoded.
func (a *authority) issue(name string, use x509.ExtKeyUsage) (cert, key []byte) {
	template := a.template(name)
	template.ExtKeyUsage = []x509.ExtKeyUsage{use}
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.DNSNames = []string{name, "localhost"}
	template.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback}
	private := newKey()
	der := must(x509.CreateCertificate(rand.Reader, template, a.cert, &private.PublicKey, a.key))
	return encode("CERTIFICATE", der), encode("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(private)))
}

// configure issues a server certificate, and calls use with a TLS configuration that contains it.
// The CA cannot be rotated until use returns.
func (a *authority) configure(name string, mutual bool, use func(*tls.Config)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	cert, key := a.issue(name, x509.ExtKeyUsageServerAuth)
	config := &tls.Config{Certificates: []tls.Certificate{must(tls.X509KeyPair(cert, key))}, MinVersion: tls.VersionTLS12}
	if mutual {
		config.ClientAuth = tls.RequireAndVerifyClientCert
		config.ClientCAs = x509.NewCertPool()
		config.ClientCAs.AddCert(a.cert)
	}
	forgetSessions(config)
	use(config)
}

// forgetSessions gives config a new key for session tickets, so that no earlier TLS session can be
// resumed. A client that resumes a session does not see the agent's certificate.
func forgetSessions(config *tls.Config) {
	var key [32]byte
	rand.Read(key[:])
	config.SetSessionTicketKeys([][32]byte{key})
}

// files returns the paths of the files that hold a client's TLS settings. The first call creates
// the files.
func (a *authority) files() nomad.TLS {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.folder == "" {
		a.folder = must(os.MkdirTemp("", "nomadtest-"))
		a.write()
	}
	return nomad.TLS{
		CAFile:   filepath.Join(a.folder, "ca.pem"),
		CertFile: filepath.Join(a.folder, "client.pem"),
		KeyFile:  filepath.Join(a.folder, "client-key.pem"),
	}
}

// write writes the CA certificate, the client certificate and its key to a.folder.
func (a *authority) write() {
	for name, content := range map[string][]byte{"ca.pem": a.client.CAPEM, "client.pem": a.client.CertPEM, "client-key.pem": []byte(a.client.KeyPEM.Reveal())} {
		err := os.WriteFile(filepath.Join(a.folder, name), content, 0o600)
		panicUnless(err == nil, "%v", err)
	}
}

// rotate replaces the CA and the client certificate, and rewrites the files if they exist.
func (a *authority) rotate() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.renew()
	if a.folder != "" {
		a.write()
	}
}

// clientTLS returns the PEM-encoded TLS settings for a client.
func (a *authority) clientTLS() nomad.TLS {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.client
}

func (a *authority) remove() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.folder != "" {
		os.RemoveAll(a.folder)
		a.folder = ""
	}
}
