package systemtest

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// This file has the data of a promise scenario, and the service that its programs and endpoints call.

// A scenario's input consists of items, which are numbered from 1. These numbers have a special meaning.
const (
	failingItem    = 2    // its calls fail
	unusableItem   = 4    // with idempotent: false, its calls succeed with a response that weir cannot use
	redirectedItem = 5    // an endpoint carries it out, and responds with 303
	heldItem       = 9    // its call is in progress during an operation
	resultOffset   = 1000 // the result of item n is the line of item n+resultOffset
	fillerItem     = 9999 // the response to a line of a document that lacks the item's number
)

// An itemFormat is the form in which items reach the role under test.
type itemFormat string

const (
	jsonLines    itemFormat = "lines"
	indentedJSON itemFormat = "indented JSON"
	htmlPages    itemFormat = "HTML"
	forms        itemFormat = "form"
)

func (f itemFormat) isJSON() bool { return f == jsonLines || f == indentedJSON }

func (f itemFormat) text(n int) string {
	switch f {
	case indentedJSON:
		return fmt.Sprintf("{\n  \"n\": %d,\n  \"pad\": %q\n}", n, padding(n))
	case forms:
		return fmt.Sprintf("n=%d&pad=%s", n, padding(n))
	case htmlPages:
		return fmt.Sprintf("<html>\n<h1>%d</h1>\n<p>%s</p>\n</html>", n, padding(n))
	}
	return inputLines(n, n+1)[0]
}

// Both patterns match text without whitespace, since weir may compact JSON.
var (
	itemNumberPattern    = regexp.MustCompile(`(?:"n":|<h1>|n=)(\d+)`)
	completeItemsPattern = regexp.MustCompile(`^(\{"n":\d+,"pad":"\w+"\}|<html><h1>\d+</h1><p>\w+</p></html>|n=\d+&pad=\w+)*$`)
)

func withoutWhitespace(text string) string { return strings.Join(strings.Fields(text), "") }

// itemsIn returns the item numbers in text, even those of incomplete items.
func itemsIn(text string) (items []int) {
	for _, match := range itemNumberPattern.FindAllStringSubmatch(withoutWhitespace(text), -1) {
		n, _ := strconv.Atoi(match[1]) // The pattern matches only digits.
		items = append(items, n)
	}
	return items
}

// hasFragment reports whether text has anything but complete items.
func hasFragment(text string) bool { return !completeItemsPattern.MatchString(withoutWhitespace(text)) }

// relayScript is every program of a promise scenario. It posts each line, or all its input, to a path of the witness, and
// prints the response. After any status but 200, it exits 1.
const relayScript = `use Socket;
($url, $unit) = @ARGV;
($port, $path) = $url =~ /:(\d+)(.*)/;
undef $/ if $unit eq "all";
$| = 1;
while (<STDIN>) {
  socket(S, AF_INET, SOCK_STREAM, 0) && connect(S, sockaddr_in($port, INADDR_LOOPBACK)) or die $!;
  syswrite S, "POST $path HTTP/1.0\r\nX-Process: $$\r\nContent-Length: " . length . "\r\n\r\n$_";
  join("", <S>) =~ /^\S+ 200 .*?\r\n\r\n(.*)/s or exit 1;
  print $1;
}
`

// relayFunction is relayScript as a Python function. Any status but 200 raises an exception.
const relayFunction = `import json, urllib.request

leaked = []

def call(doc, witness, leak=0):
    leaked.append(b"x" * (leak << 20))
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    return json.load(opener.open(witness, json.dumps(doc).encode()))
`

// A witness is the service behind the role under test, and logs each call. It also makes documents of lines, for taps
// that cannot deliver documents themselves.
type witness struct {
	url string

	mu       sync.Mutex
	calls    []witnessedCall
	badItems []int         // those of failingItem, unusableItem and redirectedItem that currently misbehave
	released chan struct{} // calls with heldItem wait until it is closed; nil if they do not wait
}

type witnessedCall struct {
	body       string
	process    string // the PID of relayScript, or ""
	carriedOut bool   // the response is 2xx, 3xx or exit code 0
}

// A witnessFrame is a message of mode: frame.
type witnessFrame struct {
	ID    uint64 `json:"id"`
	Body  string `json:"body,omitempty"`
	Done  bool   `json:"done,omitempty"`
	Error string `json:"error,omitempty"`
}

// A witnessHandler responds to the body of a request.
type witnessHandler func(body string) (status int, response string)

func startWitness(t *testing.T) *witness {
	w := new(witness)
	mux := http.NewServeMux()
	callFrom := func(process string) witnessHandler {
		return func(body string) (int, string) { return w.call(body, process) }
	}
	mux.HandleFunc("/call", func(response http.ResponseWriter, req *http.Request) {
		callFrom(req.Header.Get("X-Process")).serveAs("application/json")(response, req)
	})
	mux.Handle("/call-frame", callFrom("").framed().serveAs("application/json"))
	mux.Handle("/page", convertTo(htmlPages).serveAs("text/html"))
	mux.Handle("/indent-frame", convertTo(indentedJSON).framed().serveAs("application/json"))
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	t.Cleanup(w.release)
	w.url = server.URL
	return w
}

func (h witnessHandler) serveAs(contentType string) http.HandlerFunc {
	return func(w http.ResponseWriter, req *http.Request) {
		body, err := io.ReadAll(req.Body)
		if err != nil { // The caller was killed.
			return
		}
		status, response := h(string(body))
		w.Header().Set("Content-Type", contentType)
		if status == http.StatusSeeOther {
			w.Header().Set("Location", "/receipt")
		}
		w.WriteHeader(status)
		io.WriteString(w, response)
	}
}

// framed adapts h to mode: frame. A handler's response may have several outputs, separated by outputSeparator.
func (h witnessHandler) framed() witnessHandler {
	return func(body string) (int, string) {
		var request witnessFrame
		if err := json.Unmarshal([]byte(body), &request); err != nil {
			return http.StatusBadRequest, ""
		}
		var frames strings.Builder
		encoder := json.NewEncoder(&frames) // Encoding these frames cannot fail.
		status, response := h(request.Body)
		if status != http.StatusOK {
			encoder.Encode(witnessFrame{ID: request.ID, Error: http.StatusText(status)})
			return http.StatusOK, frames.String()
		}
		for output := range strings.SplitSeq(strings.TrimSpace(response), outputSeparator) {
			encoder.Encode(witnessFrame{ID: request.ID, Body: output})
		}
		encoder.Encode(witnessFrame{ID: request.ID, Done: true})
		return http.StatusOK, frames.String()
	}
}

const outputSeparator = "\n\n"

func convertTo(format itemFormat) witnessHandler {
	return func(body string) (int, string) {
		var documents []string
		for _, n := range itemsIn(body) {
			documents = append(documents, format.text(n))
		}
		return http.StatusOK, strings.Join(documents, outputSeparator)
	}
}

// call logs a call of the role under test, and responds with a result for each item. A call has its effect on arrival, so
// one that weir abandons while it is held still counts.
func (w *witness) call(body, process string) (status int, response string) {
	items := itemsIn(body)
	w.mu.Lock()
	status, response = respondToItems(items, w.badItems)
	w.calls = append(w.calls, witnessedCall{body: body, process: process, carriedOut: status < http.StatusBadRequest})
	released := w.released
	w.mu.Unlock()
	if released != nil && slices.Contains(items, heldItem) {
		<-released
	}
	return status, response
}

func respondToItems(items, badItems []int) (status int, response string) {
	hasBad := func(n int) bool { return slices.Contains(items, n) && slices.Contains(badItems, n) }
	switch {
	case hasBad(failingItem):
		return http.StatusInternalServerError, ""
	case hasBad(redirectedItem):
		return http.StatusSeeOther, ""
	case hasBad(unusableItem):
		return http.StatusOK, "{}\n"
	case len(items) == 0:
		return http.StatusOK, jsonLines.text(fillerItem) + "\n"
	}
	for _, n := range items {
		response += jsonLines.text(n+resultOffset) + "\n"
	}
	return http.StatusOK, response
}

func (w *witness) loggedCalls() []witnessedCall {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.calls
}

// finishedItems reports, by item, whether its last call was carried out and is not being held.
func (w *witness) finishedItems() map[int]bool {
	finished := make(map[int]bool)
	for _, call := range w.loggedCalls() {
		items := itemsIn(call.body)
		for _, n := range items {
			finished[n] = call.carriedOut && !slices.Contains(items, heldItem)
		}
	}
	return finished
}

// itemsOfHeldProcess returns the items that the process which has heldItem has called for.
func (w *witness) itemsOfHeldProcess() (items []int) {
	byProcess := make(map[string][]int)
	for _, call := range w.loggedCalls() {
		byProcess[call.process] = append(byProcess[call.process], itemsIn(call.body)...)
		if slices.Contains(itemsIn(call.body), heldItem) {
			items = byProcess[call.process]
		}
	}
	return items
}

func (w *witness) hasSeen(n int) bool {
	return slices.ContainsFunc(w.loggedCalls(), func(c witnessedCall) bool { return slices.Contains(itemsIn(c.body), n) })
}

func (w *witness) setBadItems(items []int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.badItems = items
}

func (w *witness) isBad(n int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Contains(w.badItems, n)
}

// hold makes the calls with heldItem wait for release.
func (w *witness) hold() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.released = make(chan struct{})
}

func (w *witness) release() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.released != nil {
		close(w.released)
		w.released = nil
	}
}
