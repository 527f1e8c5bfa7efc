package s3

import "testing"

func TestKeyMatcher(t *testing.T) {
	for _, c := range []struct {
		template, key string
		want          bool
	}{
		{"out/{json:k}/part-{n}.gz", "out/a/part-00000001.gz", true},
		{"out/{json:k}/part-{n}.gz", "out/a/_SUCCESS", false},
		{"out/{node}-{n}", "out/b-00000002", true},
		{"out/{dir}/{name}", "out/a.txt", true},
		{"out/{dir}/{name}", "out/x/y/a.txt", true},
		{"out/{dir}/{name}", "outer/a.txt", false},
		{"{date}/{stem}.jpg", "2026-01-02/a.jpg", true},
		{"{stem}.jpg", "originals/a.jpg", false},
		{"{stem}.jpg", "a-jpg", false},
		{"a.*/{id}", "a.*/00", true},
	} {
		if got := newKeyMatcher(c.template)(c.key); got != c.want {
			t.Errorf("%s fits %s: %v, want %v", c.key, c.template, got, c.want)
		}
	}
}
