package orchestrator

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestTogetherAdmitsWithTheLastNode(t *testing.T) {
	onBenchWith(t, 3, func(t *testing.T, b *bench) {
		b.set(up("a"), up("b"))
		time.Sleep(togetherWait/2 + lookEvery/2)
		b.expect(t, "admit [a]")
		b.set(up("c"))
		synctest.Wait()
		b.expect(t, "admit [b c]")
	})
}

func TestTogetherGoesOnWithoutALostNode(t *testing.T) {
	onBenchWith(t, 3, func(t *testing.T, b *bench) {
		b.set(up("a"), up("b"))
		time.Sleep(togetherWait + lookEvery)
		b.expect(t, "admit [a]", "admit [b]")
	})
}
