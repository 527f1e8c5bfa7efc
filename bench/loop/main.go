// Loop is the plain program that weir's endpoints are compared with. Its 50 goroutines post each line of stdin to the URLs of its
// arguments, one after the other, and print the line with the members of the answers. Lines and answers are JSON objects.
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

const goroutines = 50

func main() {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: goroutines}}
	lines, rows := make(chan []byte, goroutines), make(chan []byte, goroutines)
	var callers sync.WaitGroup
	for range goroutines {
		callers.Go(func() {
			for line := range lines {
				rows <- enrich(client, line, os.Args[1:])
			}
		})
	}
	go func() {
		in := bufio.NewScanner(os.Stdin)
		for in.Scan() {
			lines <- bytes.Clone(in.Bytes())
		}
		check(in.Err())
		close(lines)
		callers.Wait()
		close(rows)
	}()
	out := bufio.NewWriter(os.Stdout)
	for row := range rows {
		_, _ = out.Write(row) // Flush has the error.
	}
	check(out.Flush())
}

// enrich joins the texts of the objects, and parses nothing.
func enrich(client *http.Client, line []byte, urls []string) []byte {
	row := bytes.Clone(line)
	for _, url := range urls {
		response, err := client.Post(url, "application/json", bytes.NewReader(line))
		check(err)
		answer, err := io.ReadAll(response.Body)
		check(err)
		check(response.Body.Close())
		if response.StatusCode != http.StatusOK || !bytes.HasPrefix(answer, []byte("{")) {
			check(fmt.Errorf("%s: %s: %.80q", url, response.Status, answer))
		}
		row[len(row)-1] = ','
		row = append(row, bytes.TrimSpace(answer[1:])...)
	}
	return append(row, '\n')
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
