package lookup

import (
	"context"
	"maps"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// maxCacheBytes is the size at which the row cache is cleared.
const maxCacheBytes = 64 << 20

// database is a database table that can be queried by one column. Only one goroutine uses it at a time.
type database interface {
	// Select yields, as JSON, each row whose column equals one of the keys, along with the index of that key. The
	// database's own equality applies, so a row is yielded once for each key that it matches. An outage is reported as
	// a stream.Retry.
	Select(ctx context.Context, keys []string, yield func(key int, row []byte) error) error
	// Close closes the connection. A later Select reconnects.
	Close()
}

// cachedTable is the Table of a lookup step that reads from Postgres or SQLite. It caches rows, and queries only the
// keys that are not cached. The entire cache is cleared when it is too large, or older than Spec.Refresh. Misses are
// not cached, so a row that is inserted later is found.
type cachedTable struct {
	spec *Spec

	// mu protects the fields below. It is held during a query, so that two workers do not query the same keys.
	mu        sync.Mutex
	db        database
	rows      map[string]string // by the requested key
	sizeBytes int
	clearedAt time.Time
}

func (c *cachedTable) Find(ctx context.Context, keys []string) (Rows, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.rows == nil || c.sizeBytes > maxCacheBytes || c.spec.Refresh > 0 && time.Since(c.clearedAt) >= c.spec.Refresh {
		c.rows = make(map[string]string)
		c.sizeBytes = 0
		c.clearedAt = time.Now()
	}
	found := make(map[string]string, len(keys))
	var uncached []string
	for _, key := range keys {
		if row, ok := c.rows[key]; ok {
			found[key] = row
		} else if utf8.ValidString(key) && !strings.Contains(key, "\x00") { // A database would reject any other text.
			uncached = append(uncached, key)
		}
	}
	if len(uncached) == 0 {
		return Rows{byKey: found}, nil
	}
	selected := make(map[string]string)
	bytes := 0
	err := c.db.Select(ctx, uncached, func(i int, row []byte) error {
		key := uncached[i]
		if selected[key] != "" {
			return duplicateKeyError(key)
		}
		selected[key] = string(row)
		bytes += len(key) + len(row) + entryOverheadBytes
		return checkRowsSize(bytes)
	})
	if err != nil {
		return Rows{}, err
	}
	maps.Copy(found, selected)
	maps.Copy(c.rows, selected)
	c.sizeBytes += bytes
	return Rows{byKey: found}, nil
}

// Run waits until ctx is cancelled, and then closes the database connection.
func (c *cachedTable) Run(ctx context.Context) error {
	<-ctx.Done()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.db.Close()
	return nil
}
