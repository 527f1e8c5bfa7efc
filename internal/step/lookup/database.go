package lookup

import (
	"context"
	"maps"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"weir/internal/step/jq"
)

// cacheBytesMax is the memory at which a cache is emptied.
const cacheBytesMax = 64 << 20

// database is a table that can be searched by one column. One goroutine uses it at a time.
type database interface {
	// Select yields, as JSON, at least the rows whose column has one of these texts. An outage is a stream.Retry.
	Select(ctx context.Context, keys []string, yield func(row []byte) error) error
	// Close ends the connection. A later Select makes another.
	Close()
}

// cache is a Table over a database. It does not remember that a key had no row, so a row that is inserted later is found.
type cache struct {
	spec *Spec
	key  *jq.Program

	mu     sync.Mutex // It is held during a query, so that two workers do not ask for the same keys.
	source database
	rows   Rows
	bytes  int
	began  time.Time
}

func (c *cache) Find(ctx context.Context, keys []string) (Rows, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.rows == nil || c.bytes > cacheBytesMax || c.spec.Refresh > 0 && time.Since(c.began) >= c.spec.Refresh {
		c.rows = make(Rows)
		c.bytes = 0
		c.began = time.Now()
	}
	found := make(Rows, len(keys))
	var unknown []string
	for _, key := range keys {
		if row, ok := c.rows[key]; ok {
			found[key] = row
		} else if utf8.ValidString(key) && !strings.Contains(key, "\x00") { // A database would refuse other text.
			unknown = append(unknown, key)
		}
	}
	if len(unknown) == 0 {
		return found, nil
	}
	x := newIndex(c.spec, c.key)
	if err := c.source.Select(ctx, unknown, func(row []byte) error { return x.add(ctx, row) }); err != nil {
		return nil, err
	}
	maps.Copy(found, x.rows)
	maps.Copy(c.rows, x.rows)
	c.bytes += x.bytes
	return found, nil
}

func (c *cache) Run(ctx context.Context) error {
	<-ctx.Done()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.source.Close()
	return nil
}
