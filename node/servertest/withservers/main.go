// Withservers runs a command while a MinIO and a kfake listen on loopback. make bench uses it.
//
// The command gets BENCH_BUCKET and the AWS_* variables if minio is installed, and BENCH_BROKER if kcat is. The broker has the topic bench.
package main

import (
	"fmt"
	"os"
	"os/exec"
	"slices"

	"weir/node/servertest"
)

func main() {
	var s session
	if len(os.Args) < 2 {
		s.Fatal("usage: withservers COMMAND [ARGUMENT...]")
	}
	cmd := exec.Command(os.Args[1], os.Args[2:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), "BENCH_BUCKET=", "BENCH_BROKER=")
	if _, err := exec.LookPath("minio"); err == nil {
		cmd.Env = append(append(cmd.Env, servertest.MinIO(&s, "bench").Env()...), "BENCH_BUCKET=bench")
	}
	if _, err := exec.LookPath("kcat"); err == nil {
		broker := servertest.KafkaFake(&s).Addr
		servertest.KafkaTopicNamed(&s, []string{broker}, "bench")
		cmd.Env = append(cmd.Env, "BENCH_BROKER="+broker)
	}
	if err := cmd.Run(); err != nil {
		s.Fatal(err)
	}
	s.exit(0)
}

// session stands in for the test that the servers expect.
type session struct{ cleanups []func() }

func (s *session) Helper()          {}
func (s *session) Cleanup(f func()) { s.cleanups = append(s.cleanups, f) }
func (s *session) Skip(why ...any)  { s.Fatal(why...) }

func (s *session) Fatal(why ...any) {
	fmt.Fprintln(os.Stderr, "withservers:", fmt.Sprint(why...))
	s.exit(1)
}

func (s *session) exit(code int) {
	for _, f := range slices.Backward(s.cleanups) {
		f()
	}
	os.Exit(code)
}
