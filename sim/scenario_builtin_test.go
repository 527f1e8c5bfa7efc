package sim

import (
	"reflect"
	"strings"
	"testing"
)

// releasedNames are the numbered scenario names that "weir sim --list" prints in released versions.
const releasedNames = `
f1-leader-dies f2-voter-dies f3-worker-dies f4-source-dies f5-sink-dies f6-two-die-at-once f7-no-quorum f8-one-way-cuts
f9-acks-cut f10-bridge f11-grey f12-leader-disk-hang f13-clock-jump f14-disk-full f15-torn-log f16-out-of-memory
f17-bad-network f18-mtu-hole f19-foreign-cluster f20-two-clusters f21-mixed-versions f22-graph-change-in-failover
f23-poison-record f24-killer-record f25-crash-loop f26-hung-worker f27-zombie f28-lost-acks f29-source-reset
f30-partial-write f31-sink-stands f32-power-loss-of-all f33-many-join-and-leave f34-overload f35-out-of-files`

// A numbered name is equivalent to the plain name. It gives the same text, and thus the same run for a seed, or the
// same reason why the scenario cannot run.
func TestNumberedScenarioNames(t *testing.T) {
	listed := make(map[string]Builtin)
	for _, b := range Builtins() {
		listed[b.Name] = b
	}
	for _, numbered := range strings.Fields(releasedNames) {
		_, plain, _ := strings.Cut(numbered, "-")
		want, ok := listed[plain]
		if _, twice := listed[numbered]; !ok || twice {
			t.Errorf("the list must have %s, and not %s", plain, numbered)
		}
		for _, name := range []string{plain, numbered} {
			text, err := FindBuiltin(name)
			if text != want.Text || (err == nil) != (want.Lacks == "") || err != nil && !strings.Contains(err.Error(), want.Lacks) {
				t.Errorf("%s: %q, %v; want %+v", name, text, err, want)
			}
		}
	}
	for _, name := range []string{"f1", "f1-", "f2-leader-dies", "f1-tour"} {
		if _, err := FindBuiltin(name); err == nil || !strings.HasPrefix(err.Error(), "unknown scenario "+name+":") {
			t.Errorf("%s: %v, want an unknown scenario", name, err)
		}
	}
}

func TestOrchestratorMeansLeader(t *testing.T) {
	parse := func(text string) stepAction {
		t.Helper()
		s, err := ParseScenario("test", text, Shape{})
		if err != nil {
			t.Fatal(err)
		}
		return s.steps[0].action
	}
	for _, step := range []string{
		"kill leader for 1s", "kill random leader", "partition leader | rest", "cut leader -> random follower", "loss 5% on leader",
		"lag leader 700ms", "slow leader 10x", "rotate kill leader for 2s", "recover leader", "reinstall random leader for 2s",
	} {
		text := "disks\nat 5s " + step
		if got, want := parse(strings.ReplaceAll(text, "leader", "orchestrator")), parse(text); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, want %+v", step, got, want)
		}
	}
	if got := parse("graph in -> orchestrator -> out\nat 5s stall orchestrator").groups[0][0].selector; got != "orchestrator" {
		t.Errorf("a role called orchestrator is taken for %s", got)
	}
	want, _ := FindBuiltin("leader-dies")
	if got, err := FindBuiltin("orchestrator-dies"); err != nil || got != want {
		t.Errorf("orchestrator-dies: %q, %v", got, err)
	}
}
