package servertest

import (
	"context"
	"crypto/rand"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// KafkaPartitions is the number of partitions of a topic that KafkaTopic creates. librdkafka's mock cluster supports no
// other number.
const KafkaPartitions = 4

// KafkaFake starts franz-go's kfake as a single Kafka broker for a test. Its topics, records and committed offsets
// survive Kill. With the arguments "-password", P it requires SASL authentication as the user weir with password P.
func KafkaFake(t T, args ...string) *Server {
	t.Helper()
	s := newServer(t)
	path := filepath.Join(s.Dir, "kfake")
	// Build the broker, and copy the binary to path instead of running it. Unlike go build, go run caches the linked binary.
	if out, err := exec.Command("go", "run", "-exec", "cp", "weir/node/servertest/kfake", path).CombinedOutput(); err != nil {
		t.Fatal("build kfake: ", err, ": ", string(out))
	}
	_, port, _ := net.SplitHostPort(s.Addr)
	s.argv = append([]string{path, "-port", port}, args...)
	s.ready = s.isListening
	s.Start()
	return s
}

// mockAddrPattern finds the broker's address in the message that librdkafka logs when it starts its mock cluster.
var mockAddrPattern = regexp.MustCompile(`replaced with (127\.0\.0\.1:\d+)\n`)

// KafkaMock starts librdkafka's mock cluster, inside a kcat process, as a single broker. It can be suspended with
// Freeze, but Kill loses its data and its address. It creates any topic that a client requests, and retains only the
// last 5 MiB of each partition.
func KafkaMock(t T) *Server {
	t.Helper()
	path := requireProgram(t, "kcat")
	s := newServer(t)
	r, w, err := os.Pipe() // The cluster runs as long as kcat waits for input.
	must(t, err)
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })
	s.stdin = r
	s.argv = []string{path, "-P", "-t", "idle", "-b", s.Addr, "-X", "test.mock.num.brokers=1"}
	s.ready = func() bool {
		log, _ := os.ReadFile(filepath.Join(s.Dir, "log")) // Start has created the file.
		found := mockAddrPattern.FindAllSubmatch(log, -1)
		if found == nil {
			return false
		}
		s.Addr = string(found[len(found)-1][1])
		return s.isListening()
	}
	s.Start()
	return s
}

// Subtests is a T that can run subtests, as *testing.T can.
type Subtests[S any] interface {
	T
	Run(name string, test func(S)) bool
}

// EachKafka runs a test against kfake and against librdkafka's mock cluster. If WEIR_TEST_KAFKA holds a comma-separated
// list of real brokers, it runs the test against those too. The subtests are named kfake, librdkafka and real.
func EachKafka[S Subtests[S]](t S, test func(t S, brokers []string)) {
	t.Run("kfake", func(t S) { test(t, []string{KafkaFake(t).Addr}) })
	t.Run("librdkafka", func(t S) { test(t, []string{KafkaMock(t).Addr}) })
	if brokers := RealKafka(); brokers != nil {
		t.Run("real", func(t S) { test(t, brokers) })
	}
}

// RealKafka returns the brokers that WEIR_TEST_KAFKA lists, or nil.
func RealKafka() []string {
	if list := os.Getenv("WEIR_TEST_KAFKA"); list != "" {
		return strings.Split(list, ",")
	}
	return nil
}

// KafkaClient returns a separate client for the test's own use. It is closed when the test ends.
func KafkaClient(t T, brokers []string, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.ApiVersions.Int16(), 2) // The mock cluster of librdkafka 2.0 garbles its rejection of later versions.
	versions.SetMaxKeyVersion(kmsg.ListOffsets.Int16(), 3) // The mock cluster also garbles later versions of this response for several partitions.
	c, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(brokers...), kgo.MaxVersions(versions)}, options...)...)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

// KafkaTopic creates a topic with a random name, and returns that name. The options apply to the client that creates
// the topic.
func KafkaTopic(t T, brokers []string, options ...kgo.Opt) string {
	t.Helper()
	name := "weir-test-" + rand.Text()[:10]
	KafkaTopicNamed(t, brokers, name, options...)
	return name
}

// KafkaTopicNamed creates a topic with the given name and KafkaPartitions partitions.
func KafkaTopicNamed(t T, brokers []string, name string, options ...kgo.Opt) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startupTimeout)
	defer cancel()
	c := KafkaClient(t, brokers, options...)
	versions, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, c)
	must(t, err)
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: KafkaPartitions, ReplicationFactor: -1}}
	for _, key := range versions.ApiKeys {
		if key.ApiKey != create.Key() {
			continue // The mock cluster does not support CreateTopics, and creates a topic on first use.
		}
		res, err := create.RequestWith(ctx, c)
		if err == nil {
			err = kerr.ErrorForCode(res.Topics[0].ErrorCode)
		}
		if err != nil {
			t.Fatal("create topic: ", err)
		}
	}
}
