package lookup

import (
	"context"
	"maps"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"weir/internal/connector"
	"weir/internal/record/rowtype"
)

// maxCacheBytes is the size at which the row cache is cleared.
const maxCacheBytes = 64 << 20

// A lookup step adds to each line the row of a table that matches the line's key. cachedTable implements such a table for
// Postgres and SQLite. It caches rows, and queries only the keys that are not cached. The entire cache is cleared when it
// is too large, or older than the step's `refresh` interval. Misses are not cached, so a row that is inserted later is
// found.
type cachedTable struct {
	spec      *Spec
	keyFields keyFields

	// mu protects the fields below. It is held during a query, so that two goroutines do not query the same keys.
	mu        sync.Mutex
	db        connector.LookupTable
	rows      map[string]string // by the requested key
	rowType   *rowtype.Row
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
		} else if utf8.ValidString(key) && !strings.Contains(key, "\x00") { // A database would reject a key with invalid UTF-8 or a zero byte.
			uncached = append(uncached, key)
		}
	}
	if len(uncached) == 0 {
		return Rows{Type: c.rowType, byKey: found}, nil
	}
	selected := make(map[string]string)
	selectedBytes := 0
	err := c.db.Select(ctx, uncached, func(i int, row []byte) error {
		key := uncached[i]
		if selected[key] != "" {
			return duplicateKeyError(key)
		}
		row, err := c.keyFields.respell(row)
		if err != nil {
			return newTableError("it %w", err)
		}
		selected[key] = string(row)
		selectedBytes += len(key) + len(row) + entryOverheadBytes
		return checkRowsSize(selectedBytes) // fails if the result of this one query takes too much memory
	})
	if err != nil {
		return Rows{}, err
	}
	if db, isTyped := c.db.(connector.TypedLookupTable); isTyped {
		c.rowType = db.RowType().Respelled(c.keyFields)
	}
	maps.Copy(found, selected)
	maps.Copy(c.rows, selected)
	c.sizeBytes += selectedBytes
	return Rows{Type: c.rowType, byKey: found}, nil
}

// Run waits until ctx is cancelled, and then closes the database connection.
func (c *cachedTable) Run(ctx context.Context) error {
	<-ctx.Done()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.db.Close()
	return nil
}
