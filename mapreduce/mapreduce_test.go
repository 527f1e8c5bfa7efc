package mapreduce_test

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"strings"

	"weir/mapreduce"
)

func Example() {
	counts := make(map[string]int)
	err := mapreduce.Run(context.Background(), mapreduce.Job{
		Input: strings.NewReader("one two two\nthree three three\ntwo one\n"),
		Maps: []mapreduce.Map{func(_ context.Context, line []byte, emit func([]byte) error) error {
			for word := range bytes.FieldsSeq(line) {
				if err := emit(word); err != nil {
					return err
				}
			}
			return nil
		}},
		Reduce: func(words iter.Seq[[]byte]) error {
			for word := range words {
				counts[string(word)]++
			}
			return nil
		},
	})
	fmt.Println(counts, err)
	// Output: map[one:2 three:3 two:3] <nil>
}
