package sourcetest

import (
	"slices"
	"testing"
)

// moduleRules must allow hashicorp/raft in package consensus, because the released methods of consensus.Store name its
// types. No other file of that package may use it.
func TestRaftLibraryIsEnclosed(t *testing.T) {
	for _, f := range readModuleSources(t) {
		isAllowed := f.pkg == "consensus/internal/raftnode" || f.pkg == "consensus/internal/logstore" || f.path == "consensus/store.go"
		if !f.isTest && !isAllowed && slices.Contains(f.imports, "github.com/hashicorp/raft") {
			t.Errorf("%s imports hashicorp/raft: add a method to raftnode.Voter instead", f.path)
		}
	}
}
