package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"
)

const (
	// workerEnvVar, if set, makes this executable act as a worker program. It holds a workerBehavior as JSON. Each node has
	// its own value, which its worker inherits.
	workerEnvVar = "SICK_WORKER"
	// flapPeriod is the cycle in which a flapping worker alternates between failing and working. It is short enough that
	// one measurement of the benchmark spans five cycles.
	flapPeriod = 4 * time.Second
)

// workerBehavior describes how slow or faulty the benchmark's worker program is on one node.
type workerBehavior struct {
	Takes  time.Duration // how long the worker sleeps for each line, to simulate processing
	Broken time.Duration // how much of each flapPeriod the worker is broken: it exits with an error if it reads a line then
}

// runWorker copies lines from stdin to stdout, with the delays and failures of the given behavior.
func runWorker(behaviorJSON string) error {
	var w workerBehavior
	if err := json.Unmarshal([]byte(behaviorJSON), &w); err != nil {
		return fmt.Errorf("read %s: %w", workerEnvVar, err)
	}
	var overslept time.Duration // The next sleep is shortened by this much, so that the average is exact.
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		startedAt := time.Now()
		if time.Duration(startedAt.UnixNano())%flapPeriod < w.Broken {
			return errors.New("this worker is broken")
		}
		time.Sleep(w.Takes - overslept)
		overslept += time.Since(startedAt) - w.Takes
		fmt.Println(lines.Text())
	}
	return lines.Err()
}
