package jq

import "testing"

func TestClassesFollowUnicode(t *testing.T) {
	const line = `{"name":"Zoë Müller!","re":"\\w+"}`
	for filter, want := range map[string]string{
		`.name | gsub("\\W"; "")`:                       `"ZoëMüller"`,
		`.name | test("^[[:alpha:] ]+!$")`:              `true`,
		`.name | test(["^ZO\\w ", "i"])`:                `true`,
		`.name | capture("(?<first>\\w+)").first`:       `"Zoë"`,
		`.name | match("M\\w+"; "g").string`:            `"Müller"`,
		`.name | split("[\\W]"; null)`:                  `["Zoë","Müller",""]`,
		`.name | [splits("\\W")]`:                       `["Zoë","Müller",""]`,
		`.re as $re | .name | [scan($re)]`:              `["Zoë","Müller"]`,
		`.re as $re | .name | sub($re; "-")`:            `"- Müller!"`,
		`def test($a): $a; .name | test("\\w")`:         `"\\w"`,
		`.name | try test("\\w(" + "") catch "invalid"`: `"invalid"`,
	} {
		for _, filter := range []string{filter, forceGojq + filter} {
			if got := mustRun(t, newTestMachine(t, filter), line); len(got) != 1 || string(got[0].text) != want {
				t.Errorf("%s: got %v, want %s", filter, got, want)
			}
		}
	}
}
