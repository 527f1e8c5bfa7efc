// Withservers runs a command while a MinIO server and a fake Kafka broker listen on loopback. `make bench` uses it.
//
// MinIO is started only if minio is installed. The command's environment then has the AWS_* variables for that server,
// and the name of a bucket in BENCH_BUCKET. The broker is started only if kcat is installed, because the benchmarks
// fill its topic with kcat. BENCH_BROKER then holds the broker's address, and the topic is named bench.
package main

import (
	"fmt"
	"os"
	"os/exec"
	"slices"

	"weir/internal/servertest"
	"weir/internal/servertest/kafkatest"
	"weir/internal/servertest/miniotest"
)

func main() {
	var t stubT
	if len(os.Args) < 2 {
		t.Fatal("usage: withservers COMMAND [ARGUMENT...]")
	}
	cmd := exec.Command(os.Args[1], os.Args[2:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), "BENCH_BUCKET=", "BENCH_BROKER=")
	if _, err := exec.LookPath("minio"); err == nil {
		cmd.Env = append(append(cmd.Env, miniotest.Start(&t, "bench").Env()...), "BENCH_BUCKET=bench")
	}
	if _, err := exec.LookPath("kcat"); err == nil {
		broker := servertest.KafkaFake(&t).Addr
		kafkatest.CreateTopic(&t, []string{broker}, "bench")
		cmd.Env = append(cmd.Env, "BENCH_BROKER="+broker)
	}
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
	t.exit(0)
}

// stubT stands in for *testing.T, which the functions of package servertest expect, outside of a test. Fatal and Skip
// run the cleanups, and exit the process.
type stubT struct{ cleanups []func() }

func (t *stubT) Helper()          {}
func (t *stubT) Cleanup(f func()) { t.cleanups = append(t.cleanups, f) }
func (t *stubT) Skip(args ...any) { t.Fatal(args...) }

func (t *stubT) Fatal(args ...any) {
	fmt.Fprintln(os.Stderr, "withservers:", fmt.Sprint(args...))
	t.exit(1)
}

func (t *stubT) exit(code int) {
	for _, f := range slices.Backward(t.cleanups) {
		f()
	}
	os.Exit(code)
}
