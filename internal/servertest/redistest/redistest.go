// Package redistest gives tests a client for the Redis servers of package servertest.
package redistest

import (
	"github.com/redis/rueidis"

	"weir/internal/servertest"
)

// Client returns a separate client, with which a test can inspect a Redis server. It is closed when the test ends.
func Client(t servertest.T, url string) rueidis.Client {
	t.Helper()
	opt, err := rueidis.ParseURL(url)
	if err != nil {
		t.Fatal(err)
	}
	opt.ForceSingleClient, opt.DisableCache = true, true
	c, err := rueidis.NewClient(opt)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}
