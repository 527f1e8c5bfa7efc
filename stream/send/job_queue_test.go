package send

import (
	"strings"
	"testing"
)

func TestJobsTakeTurnsByPriority(t *testing.T) {
	var q jobQueue[string]
	push := func(priority int32, records string) {
		for name := range strings.FieldsSeq(records) {
			q.Push(jobKey{Seq: uint64(name[0]), Priority: priority}, name)
		}
	}
	var sent []string
	send := func(credit int) {
		q.SendInTurn(func(name *string) bool {
			if credit--; credit >= 0 {
				sent = append(sent, *name)
			}
			return credit >= 0
		})
	}
	push(0, "a1 a2 a3 a4")
	send(1)
	push(-1, "d1")
	push(0, "b1 b2")
	send(2)
	push(5, "c1 c2")
	send(100)
	if got, want := strings.Join(sent, " "), "a1 a2 b1 c1 c2 a3 b2 a4 d1"; got != want || q.count+len(q.records)+len(q.turns) > 0 {
		t.Errorf("got %s and the rest %+v, want %s", got, q, want)
	}
}
