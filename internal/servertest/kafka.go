package servertest

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// KafkaPartitions is the number of partitions of a topic that package kafkatest creates. librdkafka's mock cluster supports no
// other number.
const KafkaPartitions = 4

// KafkaFake starts kfake, the fake Kafka broker of the franz-go library, as a separate process. Its topics, records and
// committed offsets survive when the test kills and restarts it. If args has "-password" followed by a password, the
// broker requires SASL authentication as the user "weir" with that password.
func KafkaFake(t T, args ...string) *Server {
	t.Helper()
	s := newServer(t)
	path := filepath.Join(s.Dir, "kfake")
	// "go run -exec cp" builds the broker, and copies the binary to path instead of running it. go build would link the
	// binary again for every test, whereas go run caches it.
	if out, err := exec.Command("go", "run", "-exec", "cp", "weir/internal/servertest/kfake", path).CombinedOutput(); err != nil {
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

// KafkaMock starts librdkafka's mock cluster, inside a kcat process, as a single broker. A test can suspend the process
// with Server.Freeze, but killing it loses the broker's data and its address. The broker creates any topic that a client
// requests, and retains only the last 5 MiB of each partition.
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

// Subtests adds the method Run to T, which is the part of *testing.T that this package needs.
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
