package servertest

import (
	"bytes"
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// apacheKafkaVersion is the release that the script .ci/kafka installs.
const apacheKafkaVersion = "4.4.0"

// apacheKafkaStartupTimeout replaces startupTimeout, because a broker needs about 10 s of CPU time to start.
const apacheKafkaStartupTimeout = 3 * time.Minute

// KafkaApache starts Apache Kafka as a single broker, which accepts plain text at Server.Addr. listeners are further
// ones, as in SSL://127.0.0.1:9093. properties have the form NAME=VALUE, and override the defaults.
func KafkaApache(t T, listeners []string, properties ...string) *Server {
	t.Helper()
	cache := cmp.Or(os.Getenv("XDG_CACHE_HOME"), filepath.Join(os.Getenv("HOME"), ".cache"))
	jars := filepath.Join(cache, "weir", "kafka", apacheKafkaVersion)
	if _, err := os.Stat(jars); err != nil {
		skipNotInstalled(t, "Apache Kafka (see .ci/kafka)")
	}
	// A broker for a short test needs neither the optimizing compiler nor a parallel collector.
	java := []string{requireProgram(t, "java"), "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", jars + "/*"}
	s, controller := newServer(t), FreeAddr()
	listeners = append([]string{"PLAINTEXT://" + s.Addr, "CONTROLLER://" + controller}, listeners...)
	properties = append([]string{
		"process.roles=broker,controller",
		"node.id=0",
		"controller.quorum.voters=0@" + controller,
		"controller.listener.names=CONTROLLER",
		"listeners=" + strings.Join(listeners, ","),
		"listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,SSL:SSL",
		"log.dirs=" + filepath.Join(s.Dir, "data"),
		"log.cleaner.dedupe.buffer.size=4000000",
		"offsets.topic.num.partitions=1",
		"offsets.topic.replication.factor=1",
		"transaction.state.log.num.partitions=1",
		"transaction.state.log.replication.factor=1",
		"transaction.state.log.min.isr=1",
	}, properties...)
	const config = "server.properties"
	must(t, os.WriteFile(filepath.Join(s.Dir, config), []byte(strings.Join(properties, "\n")), 0o600))
	format := []string{"kafka.tools.StorageTool", "format", "--cluster-id", "weir-test", "--config", config}
	if out, err := s.command(slices.Concat(java, format)...).CombinedOutput(); err != nil {
		t.Fatal("format Kafka's storage: ", err, ": ", string(out))
	}
	s.argv, s.startupTimeout = append(java, "kafka.Kafka", config), apacheKafkaStartupTimeout
	var readyAt int // the size of the log when the broker was last ready
	s.ready = func() bool {
		log, _ := os.ReadFile(filepath.Join(s.Dir, "log")) // Start has created the file.
		if !bytes.Contains(log[readyAt:], []byte("Kafka Server started")) {
			return false
		}
		readyAt = len(log)
		return true
	}
	s.Start()
	return s
}
