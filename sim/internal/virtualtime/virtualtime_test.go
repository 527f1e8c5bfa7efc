package virtualtime

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
)

// An hour of virtual time passes almost immediately. Errors and panics are returned, and the error for a goroutine that
// blocks forever shows its stack.
func TestRunInVirtualTime(t *testing.T) {
	tier.In(t, tier.Default, tier.Figures)
	start := time.Now()
	var slept time.Duration
	err := Run(func() error {
		sleptFrom := time.Now()
		time.Sleep(time.Hour)
		slept = time.Since(sleptFrom)
		return errors.New("as it is")
	})
	if err == nil || err.Error() != "as it is" || slept != time.Hour {
		t.Errorf("slept %v, err %v", slept, err)
	}
	tier.AtMost(t, "real time for an hour of virtual time", time.Since(start), 10*time.Second)
	err = Run(func() error { panic("at the disco") })
	if err == nil || !strings.HasPrefix(err.Error(), "panic: at the disco\n") {
		t.Errorf("a panic was returned as %v", err)
	}
	err = Run(func() error {
		go waitsForever(make(chan int))
		return nil
	})
	if err == nil || !strings.Contains(err.Error(), "deadlock") || !strings.Contains(err.Error(), "waitsForever") {
		t.Errorf("a goroutine that waits forever was returned as %v", err)
	}
}

func waitsForever(c chan int) { <-c }

// Several runs may use virtual time concurrently.
func TestVirtuallyAtOnce(t *testing.T) {
	errs := make(chan error, 8)
	for range cap(errs) {
		go func() {
			errs <- Run(func() error {
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				defer cancel()
				<-ctx.Done()
				return nil
			})
		}()
	}
	for range cap(errs) {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
}
