package cli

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

// ops are what the program twist can do with a line.
var ops = []string{"mark", "mark", "drop", "double", "refuse"}

// twist is what op makes of a line; not good: the line is bad.
func twist(op string, line []byte) (out [][]byte, good bool) {
	h := fnv.New32a()
	_, _ = h.Write(line) // it takes all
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

// twistMain is a program of random pipelines: twist MODE OP FAULT.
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

// mishap does what fault says, once in so many calls.
func mishap(fault string, once int) {
	switch {
	case fault == "slow":
		time.Sleep(time.Duration(rand.IntN(int(2 * time.Millisecond)))) // as a program that works
	case rand.IntN(once) > 0:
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
	for _, line := range split(text) {
		made, good := twist(op, line)
		if !good {
			os.Exit(65)
		}
		_, _ = out.Write(join(made)) // Flush tells
	}
	mishap(fault, 20)
}

func twistLine(in *bufio.Reader, out *bufio.Writer, op, fault string) {
	for n := 1; ; n++ {
		line, err := in.ReadBytes('\n')
		if err != nil {
			return
		}
		mishap(fault, 2000)
		if fault == "skips" && n%100 == 0 {
			continue
		}
		made, _ := twist(op, line[:len(line)-1])
		_, _ = out.Write(join(made)) // Flush tells
		if in.Buffered() == 0 {
			if err := out.Flush(); err != nil {
				os.Exit(1)
			}
		}
	}
}

// twistFrame answers records in any order.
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
			mishap(fault, 2000)
			body := []byte(r.Body)
			if r.Body64 != nil {
				body = r.Body64
			}
			var answer []byte
			poison := false
			for _, line := range bytes.Split(body, []byte("\n")) {
				made, good := twist(op, line)
				poison = poison || !good
				for _, text := range made {
					answer = append(answer, frameLine(map[string]any{"id": r.ID}, text)...)
				}
			}
			end := map[string]any{"id": r.ID, "done": true}
			if poison {
				answer, end = nil, map[string]any{"id": r.ID, "error": "a bad line", "poison": true}
			}
			mu.Lock()
			defer mu.Unlock()
			fmt.Printf("%s%s", answer, frameLine(end, nil))
		})
	}
}

// frameLine is a line of an answer, with a body where there is one.
func frameLine(fields map[string]any, body []byte) []byte {
	switch {
	case body == nil:
	case utf8.Valid(body):
		fields["body"] = string(body)
	default:
		fields["body64"] = body
	}
	line, err := json.Marshal(fields)
	if err != nil {
		panic(err) // these fields can be encoded
	}
	return append(line, '\n')
}
