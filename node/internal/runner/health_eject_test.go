package runner

import (
	"testing"
	"time"
)

func TestEjectionBackoffDoublesAndResets(t *testing.T) {
	p := ejectionBackoff{retryAt: time.Unix(0, 0)}
	for i, c := range []struct{ worked, want time.Duration }{
		{0, 2}, {-1, 2}, {1, 4}, {30, 8}, {0, 16}, {0, 32}, {0, 60}, {0, 60}, {121, 2},
	} {
		p.extend(p.retryAt.Add(c.worked * time.Second))
		if p.delay != c.want*time.Second {
			t.Errorf("ejection %d: the pause is %v, want %d s", i, p.delay, c.want)
		}
	}
}
