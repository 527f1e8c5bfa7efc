package lookup

import (
	"context"
	"maps"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// cacheBytesMax is the memory at which a cache is emptied.
const cacheBytesMax = 64 << 20

// database is a table that can be searched by one column. One goroutine uses it at a time.
type database interface {
	// Select yields each row whose column equals one of the keys, as JSON, with the index of that key. The database decides what is
	// equal, so a row comes once for each key that it matches. An outage is a stream.Retry.
	Select(ctx context.Context, keys []string, yield func(key int, row []byte) error) error
	// Close ends the connection. A later Select makes another.
	Close()
}

// cache is a Table over a database. It does not remember that a key had no row, so a row that is inserted later is found.
type cache struct {
	spec *Spec

	mu     sync.Mutex // It is held during a query, so that two workers do not ask for the same keys.
	source database
	rows   map[string]string // by the keys that were asked for
	bytes  int
	began  time.Time
}

func (c *cache) Find(ctx context.Context, keys []string) (Rows, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.rows == nil || c.bytes > cacheBytesMax || c.spec.Refresh > 0 && time.Since(c.began) >= c.spec.Refresh {
		c.rows = make(map[string]string)
		c.bytes = 0
		c.began = time.Now()
	}
	found := make(map[string]string, len(keys))
	var unknown []string
	for _, key := range keys {
		if row, ok := c.rows[key]; ok {
			found[key] = row
		} else if utf8.ValidString(key) && !strings.Contains(key, "\x00") { // A database would refuse other text.
			unknown = append(unknown, key)
		}
	}
	if len(unknown) == 0 {
		return Rows{byKey: found}, nil
	}
	selected := make(map[string]string)
	bytes := 0
	err := c.source.Select(ctx, unknown, func(i int, row []byte) error {
		key := unknown[i]
		if selected[key] != "" {
			return repeatedKey(key)
		}
		selected[key] = string(row)
		bytes += len(key) + len(row) + entryBytes
		return checkSize(bytes)
	})
	if err != nil {
		return Rows{}, err
	}
	maps.Copy(found, selected)
	maps.Copy(c.rows, selected)
	c.bytes += bytes
	return Rows{byKey: found}, nil
}

func (c *cache) Run(ctx context.Context) error {
	<-ctx.Done()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.source.Close()
	return nil
}
