package servertest

import "github.com/redis/rueidis"

// RedisClient is a client of its own for a test, by which it sees what is in a Redis.
func RedisClient(t T, url string) rueidis.Client {
	t.Helper()
	opt, err := rueidis.ParseURL(url)
	must(t, err)
	opt.ForceSingleClient, opt.DisableCache = true, true
	c, err := rueidis.NewClient(opt)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}
