package orchestrator

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestGroupIsAdmittedWithLastNode(t *testing.T) {
	withFakeGroup(t, 3, func(t *testing.T, b *fakeCluster) {
		b.setMembers(liveMember("a"), liveMember("b"))
		time.Sleep(groupStartTimeout/2 + reconcileInterval/2)
		b.expect(t, "admit [a]")
		b.setMembers(liveMember("c"))
		synctest.Wait()
		b.expect(t, "admit [b c]")
	})
}

func TestGroupProceedsWithoutMissingNode(t *testing.T) {
	withFakeGroup(t, 3, func(t *testing.T, b *fakeCluster) {
		b.setMembers(liveMember("a"), liveMember("b"))
		time.Sleep(groupStartTimeout + reconcileInterval)
		b.expect(t, "admit [a]", "admit [b]")
	})
}
