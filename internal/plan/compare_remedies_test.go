package plan

import (
	"strings"
	"testing"
)

// TestCompareRemedies follows the remedies that the scripts of package cli leave out, since they need a server or several nodes.
func TestCompareRemedies(t *testing.T) {
	summing := edited(t, totalling, ", upsert: [user]", "")
	spooled := edited(t, totalling, "{n: count}}", "{n: count}}, copies: 1")
	live := []string{"jsonl'}", "jsonl', follow: true}", "by:", "window: {size: 1m, time: .t}, by:"}
	renameTap := []string{"in -> ", "logs -> ", "  in: ", "  logs: "}
	for _, c := range []struct {
		file    string
		ended   ending
		edit    []string
		remedy  string
		further []string // It is the edit that follows the remedy.
		then    ending   // The earlier file has ended so after the remedy.
	}{
		{exporting, finished, []string{"@db", "@other"}, "rename the role if it now reads only other input", renameTap, finished},
		{exporting, finished, []string{"[id]", "[at]"}, "undo that edit", []string{"[at]", "[id]"}, finished},
		{copying, finished, append(renameTap, "*.jsonl", "*.json*"), "leave that input to a role named in", []string{"logs", "in"}, finished},
		{totalling, finished, []string{"{n: count}}", "{n: count}}, copies: 1"}, "give it its old nodes and copies", []string{", copies: 1", ""}, finished},
		{spooled, finished, []string{"copies: 1", "copies: 1, nodes: 2"}, "set nodes: 1", []string{"nodes: 2", "nodes: 1"}, finished},
		{following, stopped, []string{"-> once ", "", "  once:", "#"}, "put it back", []string{"in ->", "in -> once ->", "#", "  once:"}, stopped},
		{summing, stopped, live, "run the earlier file to its end first", nil, finished},
		{totalling, stopped, live, "undo that edit", []string{", follow: true", "", "window: {size: 1m, time: .t}, ", ""}, stopped},
		{routing, killed, []string{"'.bad'", "'.worse'"}, "run the earlier file until it ends", nil, finished},
		{routing, killed, []string{"'.bad'", "'.worse'"}, "you stop it with Ctrl-C", nil, stopped},
	} {
		way := RunMode{Place: LocalProcesses, DataDir: true}
		was := basisOf(t, "p.yaml", c.file, way)
		text := edited(t, c.file, c.edit...)
		if v := Compare(was, c.ended.progress(was), basisOf(t, "p.yaml", text, way)); !strings.Contains(v.Refusal, c.remedy) {
			t.Errorf("after %q, got the refusal %q, want the remedy %q", c.edit, v.Refusal, c.remedy)
		}
		if v := Compare(was, c.then.progress(was), basisOf(t, "p.yaml", edited(t, text, c.further...), way)); v.Refusal != "" {
			t.Errorf("after %q and the remedy %q, got the refusal %q", c.edit, c.remedy, v.Refusal)
		}
	}
}
