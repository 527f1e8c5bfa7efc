package worker

import (
	"errors"
	"testing"

	"weir/internal/breaker"
)

func TestCheckLeavesKeyStateAlone(t *testing.T) {
	pool, handle := startPool(t, Config{Line: true, Procs: 1, Sh: `while read x; do [ $x != bad ] || exit 1; n=$((n+1)); echo $n; done`})
	check := func() *fakeBatch {
		b := newFakeBatch(1)
		if err := pool.handle(breaker.WithCheck(t.Context()), makeKeyedRecord("a", 1), b); err != nil {
			t.Fatal(err)
		}
		return b
	}
	expect := func(step string, b *fakeBatch, want string) {
		t.Helper()
		if got := b.summary(); got != want {
			t.Errorf("%s: got %s, want %s", step, got, want)
		}
	}
	expect("the first record", handle(makeKeyedRecord("a", 1)), `"1"`)
	if err := check().nacks[0]; !errors.Is(err, breaker.ErrHoldsState) {
		t.Errorf("a check of a process with state: %v", err)
	}
	expect("after a rejected check", handle(makeKeyedRecord("a", 1)), `"2"`)
	if err := handle(makeKeyedRecord("bad", 1)).nacks[0]; !breaker.HasExited(err) {
		t.Errorf("the exit is not marked: %v", err)
	}
	expect("a check after the exit", check(), `"1"`)
	expect("after that check", handle(makeKeyedRecord("a", 1)), `"1"`)
}
