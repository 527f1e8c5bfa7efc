package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"
)

// webRequest is one synthetic HTTP request, from which one line of each input file is formatted. One request in ten has
// a 5xx status, and there are a thousand distinct URLs.
type webRequest struct {
	id, status, bytes, user int
	receivedAt              time.Time
	url, country            string
	latencyMillis           float64
}

// generateInputs creates in dir the input files of the benchmarks. It writes the same requests as JSON lines, as an
// access log and as CSV. It also derives two other kinds of data from them: orders, which are JSON objects with nested
// arrays, and "wide" lines, which have 64 fields each. Files that already exist are reused.
func generateInputs(dir string, numLines int) error {
	return errors.Join(
		writeInputFile(filepath.Join(dir, "in.jsonl"), "", numLines, func(w io.Writer, r webRequest) {
			fmt.Fprintf(w, `{"id":%d,"ts":%q,"method":"GET","url":%q,"status":%d,"bytes":%d,"ms":%.2f,"user":{"id":%d,"name":"user-%[7]d","country":%q}}`+"\n",
				r.id, r.receivedAt.Format(time.RFC3339), r.url, r.status, r.bytes, r.latencyMillis, r.user, r.country)
		}),
		writeInputFile(filepath.Join(dir, "in.log"), "", numLines, func(w io.Writer, r webRequest) {
			fmt.Fprintf(w, `10.0.%d.%d - - [%s] "GET %s HTTP/1.1" %d %d "-" "Mozilla/5.0 (X11; Linux x86_64) Firefox/131.0"`+"\n",
				r.user/400, r.user%256, r.receivedAt.Format("02/Jan/2006:15:04:05 -0700"), r.url, r.status, r.bytes)
		}),
		writeInputFile(filepath.Join(dir, "in.csv"), "n,url,status,ms\n", numLines, func(w io.Writer, r webRequest) {
			fmt.Fprintf(w, "%d,%s,%d,%.2f\n", r.id, r.url, r.status, r.latencyMillis)
		}),
		writeInputFile(filepath.Join(dir, "orders.jsonl"), "", numLines, writeOrder),
		// The wide files get fewer lines, to keep all files about the same size.
		writeInputFile(filepath.Join(dir, "wide.jsonl"), "", (numLines+3)/4, writeWideJSON),
		writeInputFile(filepath.Join(dir, "wide.csv"), wideCSVHeader(), (numLines+1)/2, writeWideCSV),
	)
}

// writeInputFile writes header and then numLines lines to path, unless that file exists. The random number generator has
// a fixed seed, so every file is based on the same requests. The file is written under a temporary name, so that an
// interrupted run leaves no partial input to be reused.
func writeInputFile(path, header string, numLines int, format func(io.Writer, webRequest)) error {
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	f, err := os.Create(path + ".part")
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	_, _ = w.WriteString(header) // Flush reports any write error.
	rng := rand.New(rand.NewPCG(1, 1))
	statuses := []int{500, 503, 404, 301}
	countries := []string{"BR", "DE", "ES", "FR", "GB", "IN", "JP", "NL", "PT", "US"}
	for i := range numLines {
		r := webRequest{
			id: i, status: 200, bytes: rng.IntN(100_000), user: rng.IntN(100_000), receivedAt: time.Unix(1_790_000_000+int64(i/50), 0).UTC(),
			url: fmt.Sprint("/api/v1/items/", rng.IntN(1000)), country: countries[rng.IntN(len(countries))], latencyMillis: 900 * rng.Float64(),
		}
		// Each of these four statuses has a probability of 1 in 20. All other requests keep the status 200.
		if n := rng.IntN(20); n < len(statuses) {
			r.status = statuses[n]
		}
		format(w, r)
	}
	if err := errors.Join(w.Flush(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}
