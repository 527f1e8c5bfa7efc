package main

import (
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"time"
)

// wideColumns is the number of fields in a line of the benchmark inputs wide.jsonl and wide.csv. These files measure how
// cheaply weir, and the tools that it is compared with, skip fields that a query does not need. They have fewer lines
// than the other input files, so that all are about the same size.
const wideColumns = 64

// orderTags are the values from which an order's tags are chosen.
var orderTags = []string{"new", "gift", "sale", "bulk", "express", "return", "b2b", "app"}

// writeOrder writes one line of the benchmark input orders.jsonl: a nested document with an array of strings and an
// array of objects. Every input file has its lines formatted from synthetic HTTP requests such as r. The request's ID
// seeds the random parts of the order, so the file is the same in every run.
func writeOrder(w io.Writer, r webRequest) {
	rng := rand.New(rand.NewPCG(2, uint64(r.id)))
	var tags, items []string
	for range 1 + rng.IntN(4) {
		tags = append(tags, `"`+orderTags[rng.IntN(len(orderTags))]+`"`)
	}
	for i := range 1 + rng.IntN(3) {
		price := 4*rng.IntN(2500) + i // Prices within an order are distinct, so that all tools sort the items identically.
		items = append(items, fmt.Sprintf(`{"sku":"S%d","qty":%d,"price":%d}`, rng.IntN(5000), 1+rng.IntN(9), price))
	}
	fmt.Fprintf(w, `{"id":%d,"ts":%q,"email":"user%d@%s.example","tags":[%s],"items":[%s]}`+"\n",
		r.id, r.receivedAt.Format(time.RFC3339), r.user, strings.ToLower(r.country), strings.Join(tags, ","), strings.Join(items, ","))
}

// joinWideCells calls cell for each column of a wide line, and joins the results with commas.
func joinWideCells(cell func(column int) string) string {
	cells := make([]string, wideColumns)
	for i := range cells {
		cells[i] = cell(i)
	}
	return strings.Join(cells, ",")
}

func wideCSVHeader() string {
	return joinWideCells(func(i int) string { return fmt.Sprint("c", i) }) + "\n"
}

// writeWideJSON writes one line of wide.jsonl. Even columns are numbers, and odd ones strings.
func writeWideJSON(w io.Writer, r webRequest) {
	fmt.Fprintf(w, "{%s}\n", joinWideCells(func(i int) string {
		if i%2 == 0 {
			return fmt.Sprintf(`"c%d":%d`, i, (r.bytes+i*r.user)%10_000)
		}
		return fmt.Sprintf(`"c%d":"%s-%d"`, i, r.country, (r.user+i)%50)
	}))
}

// writeWideCSV writes one row of wide.csv, with the same values as writeWideJSON.
func writeWideCSV(w io.Writer, r webRequest) {
	fmt.Fprintln(w, joinWideCells(func(i int) string {
		if i%2 == 0 {
			return fmt.Sprint((r.bytes + i*r.user) % 10_000)
		}
		return fmt.Sprint(r.country, "-", (r.user+i)%50)
	}))
}
