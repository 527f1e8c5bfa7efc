package testcases

import (
	"encoding/xml"
	"fmt"
	"strings"
)

// junitReport is the root element of the JUnit XML report of `weir test`.
type junitReport struct {
	XMLName  xml.Name      `xml:"testsuites"`
	Tests    int           `xml:"tests,attr"`
	Failures int           `xml:"failures,attr"`
	Suites   []*junitSuite `xml:"testsuite"`
}

type junitSuite struct {
	Name     string      `xml:"name,attr"`
	Tests    int         `xml:"tests,attr"`
	Failures int         `xml:"failures,attr"`
	Errors   int         `xml:"errors,attr"` // always 0, but Jenkins requires it
	Cases    []junitCase `xml:"testcase"`
}

type junitCase struct {
	Name    string        `xml:"name,attr"`
	Class   string        `xml:"classname,attr"`
	Seconds string        `xml:"time,attr"`
	Failure *junitFailure `xml:"failure"`
}

type junitFailure struct {
	Message string `xml:"message,attr"`
	Text    string `xml:",chardata"`
}

// FormatJUnit encodes the results of `weir test` as JUnit XML for CI servers. Test cases that are defined in one file form
// one test suite, and must be adjacent in results.
func FormatJUnit(results []Result) []byte {
	report := junitReport{Tests: len(results)}
	var suite *junitSuite
	for _, res := range results {
		if suite == nil || suite.Name != res.File {
			suite = &junitSuite{Name: res.File}
			report.Suites = append(report.Suites, suite)
		}
		// JUnit expects a Java class name, for which the file's name stands in. Took is the duration of the case.
		c := junitCase{Name: res.Name, Class: res.File, Seconds: fmt.Sprintf("%.3f", res.Took.Seconds())}
		if len(res.Failures) > 0 {
			message, _, _ := strings.Cut(res.Failures[0], "\n")
			c.Failure = &junitFailure{Message: message, Text: strings.Join(res.Failures, "\n")}
			suite.Failures++
			report.Failures++
		}
		suite.Tests++
		suite.Cases = append(suite.Cases, c)
	}
	text, _ := xml.MarshalIndent(report, "", "  ") // Encoding these types cannot fail.
	return fmt.Appendf(nil, "%s%s\n", xml.Header, text)
}
