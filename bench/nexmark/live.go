package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/exitcode"
)

const (
	partitions = 4
	// patience is how long a run over an endless input may take to give all its rows.
	patience = 2 * time.Minute
	// fileTap is the tap of all pipelines, which an endless one replaces.
	fileTap = "{file: events.jsonl}"
)

// source is an endless input that has the events, and then the closing ones.
type source struct{ name, tap string }

// openSources fills a file to follow, and a topic of a broker on loopback, which runs until stop is called.
func (s site) openSources(ctx context.Context) (sources []source, stop func(), err error) {
	generated, err := os.ReadFile(filepath.Join(s.dir, "events.jsonl"))
	if err != nil {
		return nil, nil, err
	}
	events := bytes.NewBuffer(generated)
	closing(events)
	if err := os.WriteFile(filepath.Join(s.dir, "followed.jsonl"), events.Bytes(), 0o644); err != nil {
		return nil, nil, err
	}
	broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(partitions, "events"))
	if err != nil {
		return nil, nil, err
	}
	address := broker.ListenAddrs()[0]
	if err := produce(ctx, address, events.Bytes()); err != nil {
		broker.Close()
		return nil, nil, err
	}
	return []source{
		{"followed file", "{file: followed.jsonl, follow: true}"},
		{"Kafka", fmt.Sprintf("{kafka: {brokers: ['%s'], topic: events}}", address)},
	}, broker.Close, nil
}

// produce deals lines to the partitions in turn, so that each group has lines in all of them.
func produce(ctx context.Context, address string, lines []byte) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.DefaultProduceTopic("events"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	defer client.Close()
	sent := kgo.AbortingFirstErrPromise(client)
	var n int32
	for line := range bytes.Lines(lines) {
		client.Produce(ctx, &kgo.Record{Partition: n % partitions, Value: bytes.TrimSpace(line)}, sent.Promise())
		n++
	}
	return sent.Err()
}

// follow runs a query over an endless input until it has as many rows as it should, stops it, and compares all that it printed.
// It returns the time to the last row.
func (s site) follow(ctx context.Context, q query, from source, want rows) (took time.Duration, err error) {
	before, after, found := strings.Cut(q.pipeline, fileTap)
	if !found {
		return 0, fmt.Errorf("the pipeline lacks the tap %s", fileTap)
	}
	if err := os.WriteFile(filepath.Join(s.dir, "weir.yaml"), []byte(before+from.tap+after), 0o644); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, s.weir, "run", "weir.yaml")
	cmd.Dir = s.dir
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return 0, err
	}
	began := time.Now()
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	var got rows
	lines := bufio.NewScanner(stdout)
	for lines.Scan() {
		got.add(".", lines.Bytes())
		if got.count == want.count {
			took = time.Since(began)
			err = cmd.Process.Signal(syscall.SIGTERM)
		}
	}
	ended := cmd.Wait()
	if cmd.ProcessState.ExitCode() == exitcode.Interrupted {
		ended = nil
	}
	if err := errors.Join(err, lines.Err(), ended, got.check(want)); err != nil {
		return 0, fmt.Errorf("%w: %s", err, &stderr)
	}
	return took, nil
}
