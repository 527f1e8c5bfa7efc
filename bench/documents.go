package main

import (
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"time"
)

// wideColumns is the number of members in a wide line. Wide inputs have fewer lines, so that all inputs are about equally large.
const wideColumns = 60

var tags = []string{"new", "gift", "sale", "bulk", "express", "return", "b2b", "app"}

// writeOrder writes a nested document with arrays of strings and of objects.
func writeOrder(w io.Writer, r request) {
	draw := rand.New(rand.NewPCG(2, uint64(r.id)))
	var labels, items []string
	for range 1 + draw.IntN(4) {
		labels = append(labels, `"`+tags[draw.IntN(len(tags))]+`"`)
	}
	for i := range 1 + draw.IntN(3) {
		price := 4*draw.IntN(2500) + i // distinct, so that all tools sort alike
		items = append(items, fmt.Sprintf(`{"sku":"S%d","qty":%d,"price":%d}`, draw.IntN(5000), 1+draw.IntN(9), price))
	}
	fmt.Fprintf(w, `{"id":%d,"ts":%q,"email":"user%d@%s.example","tags":[%s],"items":[%s]}`+"\n",
		r.id, r.at.Format(time.RFC3339), r.user, strings.ToLower(r.country), strings.Join(labels, ","), strings.Join(items, ","))
}

// wideCells returns a text for each column of a wide line.
func wideCells(cell func(column int) string) string {
	cells := make([]string, wideColumns)
	for i := range cells {
		cells[i] = cell(i)
	}
	return strings.Join(cells, ",")
}

func wideHeader() string {
	return wideCells(func(i int) string { return fmt.Sprint("c", i) }) + "\n"
}

func writeWideJSON(w io.Writer, r request) {
	fmt.Fprintf(w, "{%s}\n", wideCells(func(i int) string {
		if i%2 == 0 {
			return fmt.Sprintf(`"c%d":%d`, i, (r.bytes+i*r.user)%10_000)
		}
		return fmt.Sprintf(`"c%d":"%s-%d"`, i, r.country, (r.user+i)%50)
	}))
}

func writeWideCSV(w io.Writer, r request) {
	fmt.Fprintln(w, wideCells(func(i int) string {
		if i%2 == 0 {
			return fmt.Sprint((r.bytes + i*r.user) % 10_000)
		}
		return fmt.Sprint(r.country, "-", (r.user+i)%50)
	}))
}
