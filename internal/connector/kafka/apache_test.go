package kafka

import (
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/sha512"
	"flag"
	"hash"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/servertest"
	"weir/internal/servertest/kafkatest"
	"weir/internal/tier"
	"weir/stream"
)

var apacheBroker = flag.String("apache-broker", "", "set by TestApacheKafka: the broker for newCluster, which DELETES ALL ITS TOPICS")

// TestApacheKafka runs all tests that use newCluster against Apache Kafka, and then those that need its security or quotas.
func TestApacheKafka(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	ca, serverKey := writeSelfSignedCert(t)
	cert, key := writeSelfSignedCert(t)
	inline := func(path string) string { return strings.ReplaceAll(string(must(os.ReadFile(path))), "\n", `\n`) }
	login := func(mechanism, module string) string {
		return "listener.name.sasl_plaintext." + mechanism + ".sasl.jaas.config=org.apache.kafka.common.security." + module + ";"
	}
	saslAddr, tlsAddr := servertest.FreeAddr(), servertest.FreeAddr()
	addr := servertest.KafkaApache(t, []string{"SASL_PLAINTEXT://" + saslAddr, "SSL://" + tlsAddr},
		"log.cleaner.backoff.ms=100", "log.cleaner.min.cleanable.ratio=0", "group.initial.rebalance.delay.ms=0",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:ANONYMOUS;User:u;User:CN=u",
		"sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
		login("plain", `plain.PlainLoginModule required user_u="hunter2" user_limited="hunter2"`),
		login("scram-sha-256", "scram.ScramLoginModule required"), login("scram-sha-512", "scram.ScramLoginModule required"),
		"ssl.client.auth=required", "ssl.truststore.type=PEM", "ssl.truststore.location="+cert,
		"ssl.keystore.type=PEM", "ssl.keystore.key="+inline(serverKey), "ssl.keystore.certificate.chain="+inline(ca),
	).Addr
	topicAt := func(addr string, login *kafkaconfig.SASL) kafkaconfig.KafkaTopic {
		return kafkaconfig.KafkaTopic{Brokers: []string{addr}, Topic: "t", SASL: login}
	}

	t.Run("suite", func(t *testing.T) {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-apache-broker", addr,
			"-test.skip=^TestApacheKafka$", "-test.parallel=1", "-test.timeout=10m", "-test.v")
		cmd.Env = append(os.Environ(), "WEIR_TEST_KAFKA="+addr)
		out, err := cmd.CombinedOutput()
		t.Logf("%s", out)
		check(t, err)
	})
	t.Run("SASL", func(t *testing.T) {
		addSCRAMUser(t, addr)
		newApacheCluster(t, addr, 1, nil) // The broker applies changes in order, so it then knows the user.
		assertSASL(t, topicAt(saslAddr, nil))
	})
	t.Run("TLS", func(t *testing.T) {
		plain := newApacheCluster(t, addr, 1, nil).topic()
		assertTLS(t, topicAt(tlsAddr, nil), ca, cert, key)
		plain.TLS = &kafkaconfig.TLS{CA: ca}
		assertTapAndSinkRejected(t, plain, "does not speak TLS")
	})
	t.Run("a compacted topic needs keys", func(t *testing.T) {
		f := newApacheCluster(t, addr, 1, map[string]string{"cleanup.policy": "compact"})
		assertFailsWith(t, writeWithRetry(t, newSink(t, f.topic(), nil), recordsOf("a")), 65, "a compacted topic needs one")
	})
	t.Run("ACLs", func(t *testing.T) {
		assertPermissions(t, newApacheCluster(t, addr, 1, nil), topicAt(saslAddr, &kafkaconfig.SASL{Mechanism: "plain", User: "limited", Password: "hunter2"}))
	})
	t.Run("quotas", func(t *testing.T) {
		assertQuotasAreNamed(t, newApacheCluster(t, addr, 1, nil), topicAt(saslAddr, &kafkaconfig.SASL{Mechanism: "plain", User: "u", Password: "hunter2"}))
	})
}

// addSCRAMUser gives the user u the password hunter2 for both mechanisms.
func addSCRAMUser(t *testing.T, addr string) {
	const iterations = 4096
	client, salt := kafkatest.Client(t, []string{addr}), []byte("salt")
	for mechanism, newHash := range map[int8]func() hash.Hash{1: sha256.New, 2: sha512.New} {
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		req.Upsertions = []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{{
			Name: "u", Mechanism: mechanism, Iterations: iterations, Salt: salt,
			SaltedPassword: must(pbkdf2.Key(newHash, "hunter2", salt, iterations, newHash().Size())),
		}}
		check(t, kerr.ErrorForCode(must(req.RequestWith(testContext(t), client)).Results[0].ErrorCode))
	}
}

// assertPermissions grants a user one permission after another.
func assertPermissions(t *testing.T, f *testCluster, limited kafkaconfig.KafkaTopic) {
	const allow, topic, group = kmsg.ACLPermissionTypeAllow, kmsg.ACLResourceTypeTopic, kmsg.ACLResourceTypeGroup
	admin := f.brokerAdmin.(apacheAdmin)
	newTap := func(cfg TapConfig) *Tap {
		cfg.KafkaTopic, cfg.UntilEnd, cfg.Log = limited, true, slog.New(slog.NewTextHandler(&f.log, nil))
		tap := must(NewTap(cfg))
		must(tap.Partitions(testContext(t)))
		return tap
	}
	f.produceWords(0, "a b")
	assertTapAndSinkRejected(t, limited, "no permission for the topic")
	admin.setACL(allow, kmsg.ACLOperationRead, topic, "t")
	assertFailsWith(t, writeWithRetry(t, newRoutingSink(t, limited), recordsOf(`["t"]`)), 78, "topic t: the user has no permission")

	usesBlocks := func(anyRecords bool, after stream.Position) bool {
		pos, _ := parsePosition(readToEnd(t, newTap(TapConfig{Blocks: true, AnyRecords: anyRecords}), "t/0", after).lastPosition())
		return pos.framing > 0
	}
	begun := readToEnd(t, newTap(TapConfig{Blocks: true}), "t/0", nil).positions[0]
	equal(t, "blocks without DescribeConfigs", usesBlocks(true, nil), false)
	f.log.assertContains(t, "lacks the permission DescribeConfigs")
	equal(t, "blocks with records: block", usesBlocks(false, nil), true)
	equal(t, "blocks after a stored position", usesBlocks(true, begun), true)
	admin.setACL(allow, kmsg.ACLOperationDescribeConfigs, topic, "t")
	equal(t, "blocks with DescribeConfigs", usesBlocks(true, nil), true)

	admin.setACL(allow, kmsg.ACLOperationDescribe, group, "g")
	cfg := TapConfig{TapSettings: kafkaconfig.TapSettings{Group: "g"}}
	equal(t, "a run that keeps its positions", readToEnd(t, newTap(cfg), "t/0", nil).String(), "_ a b")
	f.log.assertContains(t, "offsets are not committed")
	cfg.NeedsCommits = true
	r := must(newTap(cfg).Open(t.Context(), "t/0", nil))
	assertFailsWith(t, readAndAck(t, r, 1).err, 78, "the only record of progress")
	check(t, r.Close())

	admin.setACL(allow, kmsg.ACLOperationRead, group, "g")
	r = must(newTap(cfg).Open(t.Context(), "t/0", nil))
	readAndAck(t, r, 1)
	_, position, err := r.Next(testContext(t))
	check(t, err)
	admin.setACL(kmsg.ACLPermissionTypeDeny, kmsg.ACLOperationRead, group, "g")
	r.(stream.AckedReader).Acked(position)
	assertFailsWith(t, r.Close(), 78, "the only record of progress")
}

// assertQuotasAreNamed allows the user u a few bytes a second.
func assertQuotasAreNamed(t *testing.T, f *testCluster, topic kafkaconfig.KafkaTopic) {
	req := kmsg.NewPtrAlterClientQuotasRequest()
	req.Entries = []kmsg.AlterClientQuotasRequestEntry{{
		Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "user", Name: new("u")}},
		Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: "producer_byte_rate", Value: 5}, {Key: "consumer_byte_rate", Value: 5}},
	}}
	check(t, kerr.ErrorForCode(must(req.RequestWith(testContext(t), f.newClient())).Entries[0].ErrorCode))
	awaitSinkWait(t, newSink(t, topic, nil), "a", "quota")
	awaitTapWait(t, must(NewTap(TapConfig{TapSettings: kafkaconfig.TapSettings{KafkaTopic: topic}})), "quota")
}
