package terminal

import (
	"bytes"
	"strings"
	"testing"
)

func TestConsole(t *testing.T) {
	var b bytes.Buffer
	c := &Console{Out: &b, Live: true}
	c.PrintLine("in-1   | hello")
	c.SetProgress("one")
	c.SetProgress(strings.Repeat("µ", 200))
	c.PrintLine("news")
	c.SetProgress("")
	x := strings.Repeat("µ", 79)
	const wipe = "\r\x1b[K"
	want := "in-1   | hello\n" + "one" + wipe + x + wipe + "news\n" + x + wipe
	if b.String() != want {
		t.Errorf("terminal got\n%q\nwant\n%q", b.String(), want)
	}
	b.Reset()
	c.SetProgress("one\ntwo")
	c.SetProgress("")
	if want := "one\ntwo" + wipe + "\x1b[A\x1b[K"; b.String() != want {
		t.Errorf("two lines are shown and wiped by %q, want %q", b.String(), want)
	}
	b.Reset()
	c = NewConsole(&b)
	c.SetProgress("progress")
	c.PrintLine("news")
	if b.String() != "news\n" {
		t.Errorf("no terminal, got %q", b.String())
	}
}
