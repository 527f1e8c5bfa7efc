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

	"weir/internal/failure/exitcode"
)

const (
	kafkaPartitions = 4
	// unboundedRunTimeout is how long a query over an unbounded input may take to produce all its rows.
	unboundedRunTimeout = 2 * time.Minute
	// fileTap is the tap (source) that every query's pipeline file has. runUnbounded replaces it with an unbounded one.
	fileTap = "{file: events.jsonl}"
)

// unboundedInput is a never-ending input for those queries of the Nexmark benchmark that aggregate over time windows. It
// holds the generated events. A few events far in the future follow, which advance the watermark and so close all
// earlier windows. The field tap is the YAML of the tap that reads the input.
type unboundedInput struct{ name, tap string }

// openUnboundedInputs prepares two inputs from the generated events in w.dir: a file to follow, and a topic on a fake
// Kafka broker on loopback. The broker runs until stop is called.
func (w workspace) openUnboundedInputs(ctx context.Context) (inputs []unboundedInput, stop func(), err error) {
	generated, err := os.ReadFile(filepath.Join(w.dir, "events.jsonl"))
	if err != nil {
		return nil, nil, err
	}
	events := bytes.NewBuffer(generated)
	writeWindowClosingEvents(events)
	if err := os.WriteFile(filepath.Join(w.dir, "followed.jsonl"), events.Bytes(), 0o644); err != nil {
		return nil, nil, err
	}
	broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(kafkaPartitions, "events"))
	if err != nil {
		return nil, nil, err
	}
	address := broker.ListenAddrs()[0]
	if err := produceRoundRobin(ctx, address, events.Bytes()); err != nil {
		broker.Close()
		return nil, nil, err
	}
	return []unboundedInput{
		{"followed file", "{file: followed.jsonl, follow: true}"},
		{"Kafka", fmt.Sprintf("{kafka: {brokers: ['%s'], topic: events}}", address)},
	}, broker.Close, nil
}

// produceRoundRobin distributes lines evenly over the topic's partitions. The lines that a query groups under one key
// therefore come from all partitions.
func produceRoundRobin(ctx context.Context, address string, lines []byte) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.DefaultProduceTopic("events"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	defer client.Close()
	sent := kgo.AbortingFirstErrPromise(client)
	var n int32
	for line := range bytes.Lines(lines) {
		client.Produce(ctx, &kgo.Record{Partition: n % kafkaPartitions, Value: bytes.TrimSpace(line)}, sent.Promise())
		n++
	}
	return sent.Err()
}

// runUnbounded runs a query over an unbounded input until it has printed the expected number of rows. It then stops
// weir, and compares the entire output with want, a digest of the expected rows that includes their count. It returns
// the time until the last expected row.
func (w workspace) runUnbounded(ctx context.Context, q query, input unboundedInput, want rowDigest) (elapsed time.Duration, err error) {
	before, after, found := strings.Cut(q.pipeline, fileTap)
	if !found {
		return 0, fmt.Errorf("the pipeline lacks the tap %s", fileTap)
	}
	if err := os.WriteFile(filepath.Join(w.dir, "weir.yaml"), []byte(before+input.tap+after), 0o644); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, unboundedRunTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, w.weirPath, "run", "weir.yaml")
	cmd.Dir = w.dir
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return 0, err
	}
	startedAt := time.Now()
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	var got rowDigest
	lines := bufio.NewScanner(stdout)
	for lines.Scan() {
		// Some queries write their rows to several directories, so the digest hashes each row with its directory. Rows that are
		// printed to stdout use ".".
		got.add(".", lines.Bytes())
		if got.count == want.count {
			elapsed = time.Since(startedAt)
			err = cmd.Process.Signal(syscall.SIGTERM)
		}
	}
	waitErr := cmd.Wait()
	if cmd.ProcessState.ExitCode() == exitcode.Interrupted {
		waitErr = nil
	}
	if err := errors.Join(err, lines.Err(), waitErr, got.verify(want)); err != nil {
		return 0, fmt.Errorf("%w: %s", err, &stderr)
	}
	return elapsed, nil
}
