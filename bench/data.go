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

// request is a line of each input. One in ten has failed, and there are a thousand URLs.
type request struct {
	id, status, bytes, user int
	at                      time.Time
	url, country            string
	ms                      float64
}

// generate writes the same requests as JSON lines, as an access log and as CSV, and derives the other documents from them.
// It keeps the files that exist.
func generate(dir string, lines int) error {
	return errors.Join(
		write(filepath.Join(dir, "in.jsonl"), "", lines, func(w io.Writer, r request) {
			fmt.Fprintf(w, `{"id":%d,"ts":%q,"method":"GET","url":%q,"status":%d,"bytes":%d,"ms":%.2f,"user":{"id":%d,"name":"user-%[7]d","country":%q}}`+"\n",
				r.id, r.at.Format(time.RFC3339), r.url, r.status, r.bytes, r.ms, r.user, r.country)
		}),
		write(filepath.Join(dir, "in.log"), "", lines, func(w io.Writer, r request) {
			fmt.Fprintf(w, `10.0.%d.%d - - [%s] "GET %s HTTP/1.1" %d %d "-" "Mozilla/5.0 (X11; Linux x86_64) Firefox/131.0"`+"\n",
				r.user/400, r.user%256, r.at.Format("02/Jan/2006:15:04:05 -0700"), r.url, r.status, r.bytes)
		}),
		write(filepath.Join(dir, "in.csv"), "n,url,status,ms\n", lines, func(w io.Writer, r request) {
			fmt.Fprintf(w, "%d,%s,%d,%.2f\n", r.id, r.url, r.status, r.ms)
		}),
		write(filepath.Join(dir, "orders.jsonl"), "", lines, writeOrder),
		write(filepath.Join(dir, "wide.jsonl"), "", (lines+3)/4, writeWideJSON),
		write(filepath.Join(dir, "wide.csv"), wideHeader(), (lines+1)/2, writeWideCSV),
	)
}

func write(path, head string, lines int, format func(io.Writer, request)) error {
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	f, err := os.Create(path + ".part")
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	_, _ = w.WriteString(head) // Flush has the error
	draw := rand.New(rand.NewPCG(1, 1))
	statuses := []int{500, 503, 404, 301}
	countries := []string{"BR", "DE", "ES", "FR", "GB", "IN", "JP", "NL", "PT", "US"}
	for i := range lines {
		r := request{
			id: i, status: 200, bytes: draw.IntN(100_000), user: draw.IntN(100_000), at: time.Unix(1_790_000_000+int64(i/50), 0).UTC(),
			url: fmt.Sprint("/api/v1/items/", draw.IntN(1000)), country: countries[draw.IntN(len(countries))], ms: 900 * draw.Float64(),
		}
		if n := draw.IntN(20); n < len(statuses) {
			r.status = statuses[n]
		}
		format(w, r)
	}
	if err := errors.Join(w.Flush(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}
