// Loop is the hand-written baseline with which the benchmark compares weir's calls to HTTP endpoints. It posts each
// line of stdin to each URL among its arguments, one URL after the other, and prints the line with the fields of the
// responses added. It works on 50 lines concurrently. Lines and responses must be JSON objects.
package main

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"sync"
)

const concurrency = 50

func main() {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: concurrency}}
	lines, results := make(chan []byte, concurrency), make(chan []byte, concurrency)
	var callers sync.WaitGroup
	for range concurrency {
		callers.Go(func() {
			for line := range lines {
				results <- enrich(client, line, os.Args[1:])
			}
		})
	}
	go func() {
		in := bufio.NewScanner(os.Stdin)
		for in.Scan() {
			lines <- bytes.Clone(in.Bytes())
		}
		exitOnError(in.Err())
		close(lines)
		callers.Wait()
		close(results)
	}()
	out := bufio.NewWriter(os.Stdout)
	for result := range results {
		_, _ = out.Write(result) // Flush reports any write error.
	}
	exitOnError(out.Flush())
}

// enrich posts line to each URL, and returns the line merged with the responses. It merges the JSON objects by
// concatenating their text, without parsing them.
func enrich(client *http.Client, line []byte, urls []string) []byte {
	merged := bytes.Clone(line)
	for _, url := range urls {
		response, err := client.Post(url, "application/json", bytes.NewReader(line))
		exitOnError(err)
		body, err := io.ReadAll(response.Body)
		exitOnError(err)
		exitOnError(response.Body.Close())
		if response.StatusCode != http.StatusOK || !bytes.HasPrefix(body, []byte("{")) {
			exitOnError(fmt.Errorf("%s: %s: %.80q", url, response.Status, body))
		}
		// Replace the closing brace with a comma, and append the response without its opening brace.
		merged[len(merged)-1] = ','
		merged = append(merged, bytes.TrimSpace(body[1:])...)
	}
	return append(merged, '\n')
}

func exitOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
