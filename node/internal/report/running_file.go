package report

import (
	"fmt"
	"slices"
	"time"

	"weir/node/api"
)

// longestRunningFile returns the file on which a program of the pipeline has been working longest, or nil. Only the nodes that
// have responded count, because the files of a dead node run elsewhere by now.
func (v Survey) longestRunningFile(pipeline string) (longest *api.RunningFile) {
	for id, r := range v.roleReports(pipeline) {
		elapsed := r.LongestFileTime
		if r.LongestFile == "" || !v.Answered[id] || longest != nil && elapsed.Milliseconds() <= longest.RunningMS {
			continue
		}
		longest = &api.RunningFile{
			File: r.LongestFile, Role: r.Role, Node: string(id), RunningMS: elapsed.Milliseconds(),
			Text: fmt.Sprintf("the longest-running file is %s: %v in role %s on %s", r.LongestFile, elapsed.Round(time.Second), r.Role, id),
		}
	}
	return longest
}

// storeDetours returns what the roles of a pipeline report about nodes that cannot use an object store.
func (v Survey) storeDetours(pipeline string) (sentences []string) {
	for _, r := range v.roleReports(pipeline) {
		sentences = append(sentences, r.StoreDetours...)
	}
	slices.Sort(sentences)
	return slices.Compact(sentences)
}
