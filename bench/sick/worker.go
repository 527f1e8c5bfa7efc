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
	// workerVariable makes this program a worker. It holds the worker as JSON, and each node passes its own on.
	workerVariable = "SICK_WORKER"
	// flapPeriod lets a worker break and recover five times in a batch.
	flapPeriod = 4 * time.Second
)

// worker is how the program behaves on one node.
type worker struct {
	Takes  time.Duration // for a line
	Broken time.Duration // For so long in each flapPeriod, it dies at any line.
}

// work copies lines from stdin to stdout.
func work(text string) error {
	var w worker
	if err := json.Unmarshal([]byte(text), &w); err != nil {
		return fmt.Errorf("read %s: %w", workerVariable, err)
	}
	var overslept time.Duration // The next sleep is that much shorter, so that the average is exact.
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		began := time.Now()
		if time.Duration(began.UnixNano())%flapPeriod < w.Broken {
			return errors.New("this worker is broken")
		}
		time.Sleep(w.Takes - overslept)
		overslept += time.Since(began) - w.Takes
		fmt.Println(lines.Text())
	}
	return lines.Err()
}
