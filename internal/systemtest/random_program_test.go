package systemtest

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"os"
	"sync"
	"syscall"
	"time"
	"unicode/utf8"
)

// twistOps lists the operations that the test program twist can perform on a line.
var twistOps = []string{"mark", "mark", "drop", "double", "refuse"}

// transformLine returns the result of applying op to line. ok is false if op rejects the line.
func transformLine(op string, line []byte) (out [][]byte, ok bool) {
	h := fnv.New32a()
	_, _ = h.Write(line) // never fails
	switch {
	case op == "drop" && h.Sum32()%3 == 0:
		return nil, true
	case op == "refuse" && h.Sum32()%500 == 0:
		return nil, false
	case op == "double":
		return [][]byte{append(bytes.Clone(line), 'a'), append(bytes.Clone(line), 'b')}, true
	}
	return [][]byte{append(bytes.Clone(line), '.')}, true
}

// twistMain is the main function of "twist MODE OP FAULT", the program that the roles of TestRandomPipelines run. It
// speaks weir's protocol for MODE, applies OP to each line, and misbehaves as FAULT specifies.
func twistMain() {
	mode, op, fault := os.Args[1], os.Args[2], os.Args[3]
	in := bufio.NewReaderSize(os.Stdin, 64<<10)
	out := bufio.NewWriter(os.Stdout)
	switch mode {
	case "each":
		twistEach(in, out, op, fault)
	case "line":
		twistLine(in, out, op, fault)
	case "frame":
		twistFrame(in, op, fault)
	}
	if err := out.Flush(); err != nil {
		os.Exit(1)
	}
}

// maybeFail exits or kills the process, as fault specifies, with a probability of 1/oneIn. The fault "slow" adds a
// delay to every call instead.
func maybeFail(fault string, oneIn int) {
	switch {
	case fault == "slow":
		time.Sleep(time.Duration(rand.IntN(int(2 * time.Millisecond)))) // Simulate work.
	case rand.IntN(oneIn) > 0:
	case fault == "fails":
		os.Exit(1)
	case fault == "dies":
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	}
}

func twistEach(in io.Reader, out *bufio.Writer, op, fault string) {
	text, err := io.ReadAll(in)
	if err != nil {
		os.Exit(1)
	}
	for _, line := range splitLines(text) {
		outputs, good := transformLine(op, line)
		if !good {
			os.Exit(65)
		}
		_, _ = out.Write(joinLines(outputs)) // Flush reports any error.
	}
	maybeFail(fault, 20)
}

func twistLine(in *bufio.Reader, out *bufio.Writer, op, fault string) {
	for n := 1; ; n++ {
		line, err := in.ReadBytes('\n')
		if err != nil {
			return
		}
		maybeFail(fault, 2000)
		if fault == "skips" && n%100 == 0 {
			continue
		}
		outputs, _ := transformLine(op, line[:len(line)-1])
		_, _ = out.Write(joinLines(outputs)) // Flush reports any error.
		if in.Buffered() == 0 {
			if err := out.Flush(); err != nil {
				os.Exit(1)
			}
		}
	}
}

// twistFrame implements `mode: frame`, and responds to records in any order.
func twistFrame(in *bufio.Reader, op, fault string) {
	var mu sync.Mutex
	var all sync.WaitGroup
	defer all.Wait()
	requests := json.NewDecoder(in)
	for {
		var r struct {
			ID     uint64
			Body   string
			Body64 []byte
		}
		if err := requests.Decode(&r); err != nil {
			return
		}
		all.Go(func() {
			maybeFail(fault, 2000)
			body := []byte(r.Body)
			if r.Body64 != nil {
				body = r.Body64
			}
			var resp []byte
			poison := false
			for _, line := range bytes.Split(body, []byte("\n")) {
				outputs, good := transformLine(op, line)
				poison = poison || !good
				for _, text := range outputs {
					resp = append(resp, encodeFrame(map[string]any{"id": r.ID}, text)...)
				}
			}
			end := map[string]any{"id": r.ID, "done": true}
			if poison {
				resp, end = nil, map[string]any{"id": r.ID, "error": "a bad line", "poison": true}
			}
			mu.Lock()
			defer mu.Unlock()
			fmt.Printf("%s%s", resp, encodeFrame(end, nil))
		})
	}
}

// encodeFrame returns one line of a response in `mode: frame`. body may be nil.
func encodeFrame(fields map[string]any, body []byte) []byte {
	switch {
	case body == nil:
	case utf8.Valid(body):
		fields["body"] = string(body)
	default:
		fields["body64"] = body
	}
	line, err := json.Marshal(fields)
	if err != nil {
		panic(err) // These fields can always be encoded.
	}
	return append(line, '\n')
}
