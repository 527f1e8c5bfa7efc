package kafka

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/tier"
)

// assertRoundTrip checks that a sink can write a record to the topic, and that a tap can read it back.
func assertRoundTrip(t *testing.T, topic kafkaconfig.KafkaTopic) {
	check(t, writeWithRetry(t, newSink(t, topic, nil), recordsOf("a")))
	equal(t, "record", readToEnd(t, must(NewTap(TapConfig{TapSettings: kafkaconfig.TapSettings{KafkaTopic: topic, UntilEnd: true}})), "t/0", nil).bodies[1], "a")
}

var mechanisms = []string{"plain", "scram-sha-256", "scram-sha-512"}

func TestSASL(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	options := []kfake.Opt{kfake.EnableSASL(), kfake.NumBrokers(1)}
	for _, m := range mechanisms {
		options = append(options, kfake.Superuser(strings.ToUpper(m), "u", "hunter2"))
	}
	assertSASL(t, newFakeCluster(t, 1, nil, options...).topic())
}

// assertSASL checks the logins at a broker that has the user u with the password hunter2.
func assertSASL(t *testing.T, topic kafkaconfig.KafkaTopic) {
	var rejections sync.WaitGroup
	defer rejections.Wait()
	rejections.Go(func() { assertTapAndSinkRejected(t, topic, "set sasl") })
	for _, m := range mechanisms {
		right, wrong := topic, topic
		right.SASL, wrong.SASL = &kafkaconfig.SASL{Mechanism: m, User: "u", Password: "hunter2"}, &kafkaconfig.SASL{Mechanism: m, User: "u", Password: "hunter3"}
		rejections.Go(func() { assertTapAndSinkRejected(t, wrong, "the broker rejects the login") })
		assertRoundTrip(t, right)
	}
}

// writeSelfSignedCert writes a certificate for 127.0.0.1 and its private key to temporary files.
func writeSelfSignedCert(t *testing.T) (certPath, keyPath string) {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{{127, 0, 0, 1}}}
	template.Subject.CommonName = "u"
	save := func(kind string, der []byte) string {
		path := filepath.Join(t.TempDir(), "pem")
		check(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
		return path
	}
	return save("CERTIFICATE", must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))),
		save("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(key)))
}

func TestTLS(t *testing.T) {
	t.Parallel()
	ca, serverKey := writeSelfSignedCert(t)
	cert, key := writeSelfSignedCert(t)
	server := must(loadTLSConfig(&kafkaconfig.TLS{CA: cert, Cert: ca, Key: serverKey}))
	server.ClientCAs, server.ClientAuth = server.RootCAs, tls.RequireAndVerifyClientCert
	assertTLS(t, newFakeCluster(t, 1, nil, kfake.TLS(server), kfake.NumBrokers(1)).topic(), ca, cert, key)
}

// assertTLS checks the connections to a broker that has the certificate ca, and requires cert of its clients.
func assertTLS(t *testing.T, topic kafkaconfig.KafkaTopic, ca, cert, key string) {
	assertTapAndSinkRejected(t, topic, "requires TLS at this port")
	topic.TLS = &kafkaconfig.TLS{CA: ca, Cert: cert, Key: key}
	assertRoundTrip(t, topic)
	topic.TLS = &kafkaconfig.TLS{CA: cert}
	assertTapAndSinkRejected(t, topic, "ca of tls")
	topic.TLS = &kafkaconfig.TLS{CA: ca}
	assertTapAndSinkRejected(t, topic, "check cert and key of tls")
	topic.TLS = &kafkaconfig.TLS{CA: key}
	_, err := NewTap(TapConfig{TapSettings: kafkaconfig.TapSettings{KafkaTopic: topic}})
	assertFailsWith(t, err, 78, "has no certificate")
}
