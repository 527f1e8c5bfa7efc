package ship

import "testing"

func TestHostsThatShareAHomeHaveSeparateCaches(t *testing.T) {
	defer func(original func() (string, error)) { hostName = original }(hostName)
	t.Setenv("TMPDIR", t.TempDir())
	t.Setenv("XDG_CACHE_HOME", "")
	for _, home := range []string{t.TempDir(), "/dev/null"} { // The second one makes the cache fall back to TMPDIR.
		t.Setenv("HOME", home)
		cacheOf := func(host string) cacheDir {
			hostName = func() (string, error) { return host, nil }
			c, err := New(Config{}).findAndOpenCache(true)
			if err != nil {
				t.Fatal(err)
			}
			return c
		}
		if c := cacheOf("one"); c == cacheOf("two") {
			t.Errorf("both hosts use %s", c)
		}
	}
}
