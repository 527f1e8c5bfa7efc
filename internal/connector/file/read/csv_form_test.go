package read_test

import (
	"bytes"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"weir/internal/configkey"
	"weir/internal/connector/csv"
	"weir/internal/connector/file/read"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

const stockRowsJSON = `{"item":"lamp","city":"Graz","count":"3"} {"item":"café","city":"Nîmes","count":"12"}`

// csvForms are the variants in which spreadsheets, Windows tools, databases and editors save CSV. set is the setting
// that a variant needs.
var csvForms = []struct{ name, in, want, set string }{
	{"plain", "item,city,count\nlamp,Graz,3\ncafé,Nîmes,12\n", stockRowsJSON, ""},
	{"CRLF", "item,city,count\r\nlamp,Graz,3\r\ncafé,Nîmes,12\r\n", stockRowsJSON, ""},
	{"no last line end", "item,city,count\nlamp,Graz,3\ncafé,Nîmes,12", stockRowsJSON, ""},
	{"Excel: CSV UTF-8", "\ufeffitem,city,count\r\nlamp,Graz,3\r\ncafé,Nîmes,12\r\n", stockRowsJSON, ""},
	{"Excel: semicolons", "item;city;count\r\nlamp;Graz;3\r\ncafé;Nîmes;12\r\n", stockRowsJSON, ""},
	{"Excel: semicolons and a mark", "\ufeffitem;city;count\r\nlamp;Graz;3\r\ncafé;Nîmes;12\r\n", stockRowsJSON, ""},
	{"Excel: decimal commas", "item;city;count\r\nlamp;Graz;3,5\r\ncafé;Nîmes;12,25\r\n",
		`{"item":"lamp","city":"Graz","count":"3,5"} {"item":"café","city":"Nîmes","count":"12,25"}`, ""},
	{"decimal commas and a comma in a name", "item;city;price, EUR\r\nlamp;Graz;3,5\r\ncafé;Nîmes;12,25\r\n",
		`{"item":"lamp","city":"Graz","price, EUR":"3,5"} {"item":"café","city":"Nîmes","price, EUR":"12,25"}`, ""},
	{"Excel: Unicode text", taptest.EncodeUTF16("\ufeffitem\tcity\tcount\r\nlamp\tGraz\t3\r\ncafé\tNîmes\t12\r\n", false), stockRowsJSON, ""},
	{"Excel: Macintosh", "item,city,count\rlamp,Graz,3\rcaf\x8e,N\x94mes,12\r", stockRowsJSON, "{encoding: macintosh}"},
	{"Excel: Windows-1252", "item,city,count\r\nlamp,Graz,3\r\ncaf\xe9,N\xeemes,12\r\n", stockRowsJSON, "{encoding: windows-1252}"},
	{"Excel: MS-DOS", "item,city,count\r\nlamp,Graz,3\r\ncaf\x82,N\x8cmes,12\r\n", stockRowsJSON, "{encoding: cp850}"},
	{"Excel: Shift JIS", "item,city,count\r\n\x95\x5c\x83\x5c,\x93\x8c\x8b\x9e,3\r\n",
		`{"item":"表ソ","city":"東京","count":"3"}`, "{encoding: shift_jis}"},
	{"CR", "item,city,count\rlamp,Graz,3\rcafé,Nîmes,12\r", stockRowsJSON, ""},
	{"CR, and LF in a cell", "item,city,count\r\"a\nb\",Graz,3\rcafé,Nîmes,12\r",
		`{"item":"a\nb","city":"Graz","count":"3"} {"item":"café","city":"Nîmes","count":"12"}`, ""},
	{"CR CR LF", "item,city,count\r\r\nlamp,Graz,3\r\r\ncafé,Nîmes,12\r\r\n", stockRowsJSON, ""},
	{"mixed line ends", "item,city,count\nlamp,Graz,3\r\ncafé,Nîmes,12\n", stockRowsJSON, ""},
	{"a blank behind each comma", "item, city, count\nlamp, Graz, 3\ncafé, Nîmes, 12\n", stockRowsJSON, ""},
	{"tabs", "item\tcity\tcount\nlamp\tGraz\t3\ncafé\tNîmes\t12\n", stockRowsJSON, ""},
	{"sqlite3: bars", "item|city|count\nlamp|Graz|3\ncafé|Nîmes|12\n", stockRowsJSON, ""},
	{"sep=;", "sep=;\r\nitem;city;count\r\nlamp;Graz;3\r\ncafé;Nîmes;12\r\n", stockRowsJSON, ""},
	{"sep=, with a mark", "\ufeffsep=,\r\nitem,city,count\r\nlamp,Graz,3\r\ncafé,Nîmes,12\r\n", stockRowsJSON, ""},
	{"sep=^ in UTF-16", taptest.EncodeUTF16("\ufeffsep=^\r\nitem^city^count\r\nlamp^Graz^3\r\ncafé^Nîmes^12\r\n", false), stockRowsJSON, ""},
	{"UTF-16 BE", taptest.EncodeUTF16("\ufeffitem,city,count\nlamp,Graz,3\ncafé,Nîmes,12\n", true), stockRowsJSON, ""},
	{"UTF-16 with CR", taptest.EncodeUTF16("\ufeffitem,city,count\rlamp,Graz,3\rcafé,Nîmes,12\r", false), stockRowsJSON, ""},
	{"bcp: UTF-16 without a mark", taptest.EncodeUTF16("item\tcity\tcount\r\nlamp\tGraz\t3\r\ncafé\tNîmes\t12\r\n", false), stockRowsJSON, "{encoding: utf-16le}"},
	{"UTF-16 BE without a mark", taptest.EncodeUTF16("item,city,count\nlamp,Graz,3\ncafé,Nîmes,12\n", true), stockRowsJSON, "{encoding: utf-16be}"},
	{"all in quotes", "\"item\",\"city\",\"count\"\n\"lamp\",\"Graz\",\"3\"\n\"café\",\"Nîmes\",\"12\"\n", stockRowsJSON, ""},
	{"semicolons, all in quotes", "\"item\";\"city\";\"count\"\n\"lamp\";\"Graz\";\"3\"\n\"café\";\"Nîmes\";\"12\"\n",
		stockRowsJSON, ""},
	{"PowerShell: Export-Csv", "#TYPE System.Management.Automation.PSCustomObject\r\n\"item\",\"city\",\"count\"\r\n\"lamp\",\"Graz\",\"3\"\r\n\"café\",\"Nîmes\",\"12\"\r\n",
		stockRowsJSON, ""},
	{"PowerShell: redirected", taptest.EncodeUTF16("\ufeff\"item\",\"city\",\"count\"\r\n\"lamp\",\"Graz\",\"3\"\r\n\"café\",\"Nîmes\",\"12\"\r\n", false),
		stockRowsJSON, ""},
	{"semicolons in quotes", "item,city,count\n\"a;b;c;d\",Graz,3\ncafé,Nîmes,12\n",
		`{"item":"a;b;c;d","city":"Graz","count":"3"} {"item":"café","city":"Nîmes","count":"12"}`, ""},
	{"commas in a file of semicolons", "item;city;count\na,b,c,d;Graz;3\ncafé;Nîmes;12\n",
		`{"item":"a,b,c,d","city":"Graz","count":"3"} {"item":"café","city":"Nîmes","count":"12"}`, ""},
	{"bars in a file of commas", "id,tags\n1,a|b|c\n2,d|e|f\n", `{"id":"1","tags":"a|b|c"} {"id":"2","tags":"d|e|f"}`, ""},
	{"CRLF in quotes", "item,city,count\r\n\"a\r\nb\",Graz,3\r\ncafé,Nîmes,12\r\n",
		`{"item":"a\u000d\nb","city":"Graz","count":"3"} {"item":"café","city":"Nîmes","count":"12"}`, ""},
	{"a bare quote", "item,city,count\n27\" screen,Graz,3\ncafé,Nîmes,12\n",
		`{"item":"27\" screen","city":"Graz","count":"3"} {"item":"café","city":"Nîmes","count":"12"}`, ""},
	{"a blank before a quote", "item,city,count\nlamp, \"Graz\" ,3\ncafé,Nîmes,12\n", stockRowsJSON, ""},
	{"MySQL: backslashes", "item,city,count\n\"a \\\"b\\\" c\",Graz,3\ncafé,Nîmes,12\n",
		`{"item":"a \"b\" c","city":"Graz","count":"3"} {"item":"café","city":"Nîmes","count":"12"}`, "{quotes: backslash}"},
	{"tabs without quoting", "item\tcity\tcount\n\"Big\" lamp\tGraz\t3\ncafé\tNîmes\t12\n",
		`{"item":"\"Big\" lamp","city":"Graz","count":"3"} {"item":"café","city":"Nîmes","count":"12"}`, "{quotes: none}"},
	{"a title", "Stock\nitem,city,count\nlamp,Graz,3\ncafé,Nîmes,12\n", stockRowsJSON, ""},
	{"a title and an empty line", "Stock in March\n\nitem,city,count\nlamp,Graz,3\ncafé,Nîmes,12\n", stockRowsJSON, ""},
	{"a padded title", "Stock in March,,\r\n,,\r\nitem,city,count\r\nlamp,Graz,3\r\ncafé,Nîmes,12\r\n", stockRowsJSON, ""},
	{"a padded title without a gap", "Stock,,\nitem,city,count\nlamp,Graz,3\ncafé,Nîmes,12\n", stockRowsJSON, ""},
	{"a title with a comma", "Stock, March\n\nitem;city;count\nlamp;Graz;3\ncafé;Nîmes;12\n", stockRowsJSON, ""},
	{"a title in the middle", ",Stock,\n,,\nitem,city,count\nlamp,Graz,3\ncafé,Nîmes,12\n", stockRowsJSON, ""},
	{"a bank's preamble", "Account;DE12\nFrom;01.03.2026\n\nitem;city;count\nlamp;Graz;3\ncafé;Nîmes;12\n", stockRowsJSON, ""},
	{"comments", "# made by x, y, z, w\n# 2026-03-01\nitem,city,count\nlamp,Graz,3\ncafé,Nîmes,12\n", stockRowsJSON, ""},
	{"a title above two columns of text", "Stock in March\nitem,city\nlamp,Graz\ndesk,Linz\n",
		`{"item":"lamp","city":"Graz"} {"item":"desk","city":"Linz"}`, ""},
	{"a preamble as wide as the table", "From,2026-03-01\n\nitem,city\nlamp,Graz\ndesk,Linz\n",
		`{"item":"lamp","city":"Graz"} {"item":"desk","city":"Linz"}`, "{skip: 2}"},
	{"a title wider than the table", "Stock, in, March, 2026\nitem,city,count\nlamp,Graz,3\ncafé,Nîmes,12\n", stockRowsJSON, "{skip: 1}"},
	{"empty lines above", "\n\nitem,city,count\nlamp,Graz,3\ncafé,Nîmes,12\n", stockRowsJSON, ""},
	{"empty rows", "item,city,count\nlamp,Graz,3\n\n,,\n  \ncafé,Nîmes,12\n,,\n\n", stockRowsJSON, ""},
	{"a trailing separator", "item,city,count,\nlamp,Graz,3,\ncafé,Nîmes,12,\n", stockRowsJSON, ""},
	{"a trailing separator in the names only", "item,city,count,\nlamp,Graz,3\ncafé,Nîmes,12\n", stockRowsJSON, ""},
	{"a trailing separator in the data only", "item,city,count\nlamp,Graz,3,\ncafé,Nîmes,12,\n", stockRowsJSON, ""},
	{"empty columns", "item,city,count,,\r\nlamp,Graz,3,,\r\ncafé,Nîmes,12,,\r\n", stockRowsJSON, ""},
	{"an empty first column", ",item,city,count\n,lamp,Graz,3\n,café,Nîmes,12\n", stockRowsJSON, ""},
	{"pandas: an index", ",count\n0,3\n1,12\n", `{"column_1":"0","count":"3"} {"column_1":"1","count":"12"}`, ""},
	{"a repeated name", "item,item,count\nlamp,Graz,3\ncafé,Nîmes,12\n",
		`{"item":"lamp","item_2":"Graz","count":"3"} {"item":"café","item_2":"Nîmes","count":"12"}`, ""},
	{"blanks around names", " item, city ,count \nlamp,Graz,3\ncafé,Nîmes,12\n", stockRowsJSON, ""},
	{"years as names", "city,2019,2020\nGraz,1,2\nLinz,3,4\n",
		`{"city":"Graz","2019":"1","2020":"2"} {"city":"Linz","2019":"3","2020":"4"}`, ""},
	{"two files in one", "item,city,count\nlamp,Graz,3\nitem,city,count\ncafé,Nîmes,12\n", stockRowsJSON, ""},
	{"Ctrl-Z", "item,city,count\r\nlamp,Graz,3\r\ncafé,Nîmes,12\r\n\u001a", stockRowsJSON, ""},
	{"Ctrl-Z without a line end", "item,city,count\nlamp,Graz,3\ncafé,Nîmes,12\u001a", stockRowsJSON, ""},
	{"NULs at the end", "item,city,count\nlamp,Graz,3\ncafé,Nîmes,12\n\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000",
		stockRowsJSON, ""},
	{"psql: a footer", "item|city|count\nlamp|Graz|3\ncafé|Nîmes|12\n(2 rows)\n", stockRowsJSON, "{ragged: skip}"},
	{"a short row", "item,city,count\nlamp,Graz\ncafé,Nîmes,12\n",
		`{"item":"lamp","city":"Graz","count":""} {"item":"café","city":"Nîmes","count":"12"}`, "{ragged: fill}"},
	{"a long row", "item,city,count\nlamp,Graz,3\ncafé,Nîmes,12,x\n",
		`{"item":"lamp","city":"Graz","count":"3"} {"item":"café","city":"Nîmes","count":"12","column_4":"x"}`, "{ragged: fill}"},
	{"one column with an empty cell", "mail\na@b.c\n\nd@e.f\n\n", `{"mail":"a@b.c"} {"mail":""} {"mail":"d@e.f"}`, ""},
	{"one column with decimal commas", "price\n1,5\n2,5\n", `{"price":"1,5"} {"price":"2,5"}`, "{sep: ';'}"},
	{"one column of names", "name\nLee, Ann\nRoe, Bob\n", `{"name":"Lee, Ann"} {"name":"Roe, Bob"}`, "{sep: ';'}"},
	{"one column of lists", "tags\nred|green|blue\nred|teal|pink\n", `{"tags":"red|green|blue"} {"tags":"red|teal|pink"}`, ""},
	{"one column with some semicolons", "user agent\nA(X;Y)\nB(Z;W)\ncurl\nwget\n",
		`{"user agent":"A(X;Y)"} {"user agent":"B(Z;W)"} {"user agent":"curl"} {"user agent":"wget"}`, ""},
	{"one column with semicolons", "full name\nLee;Ann\nRoe;Bob\n", `{"full name":"Lee;Ann"} {"full name":"Roe;Bob"}`, "{sep: ','}"},
	{"a title above semicolons and text", "Stock in March\nitem;city\nlamp;Graz\ndesk;Linz\n",
		`{"item":"lamp","city":"Graz"} {"item":"desk","city":"Linz"}`, "{skip: 1}"},
	{"a title above semicolons", "Stock\nitem;city;count\nlamp;Graz;3\ncafé;Nîmes;12\n", stockRowsJSON, ""},
	{"pandas: a series", ",value\ntop,a\nfreq,3\n", `{"column_1":"top","value":"a"} {"column_1":"freq","value":"3"}`, ""},
	{"pandas: numbers as names", "0,1\n5,7\n6,8\n", `{"0":"5","1":"7"} {"0":"6","1":"8"}`, ""},
	{"months as names", "city,2024-01\nGraz,1\nLinz,3\n", `{"city":"Graz","2024-01":"1"} {"city":"Linz","2024-01":"3"}`, ""},
	{"sizes as names", "city,10,20\nGraz,1,2\n", `{"city":"Graz","10":"1","20":"2"}`, "{skip: 0}"},
	{"colons", "item:city:count\nlamp:Graz:3\ncafé:Nîmes:12\n", stockRowsJSON, "{sep: ':'}"},
	{"no names", "lamp,Graz,3\ncafé,Nîmes,12\n",
		`{"c1":"lamp","c2":"Graz","c3":"3"} {"c1":"café","c2":"Nîmes","c3":"12"}`, "{names: [c1, c2, c3]}"},
}

// csvConfig returns the settings of a tap whose csv key has the value set, and the buffer that receives its log.
func csvConfig(t *testing.T, set string) (text.Config, *bytes.Buffer) {
	t.Helper()
	dialect, err := configkey.Parse("p.yaml", []byte("csv: "+set), func(d *configkey.Decoder, n configkey.Node) (*csv.Dialect, error) {
		return csv.DialectType.Read(d, configkey.ValueOf(n, "csv"), "csv")
	})
	if err != nil {
		t.Fatal(err)
	}
	log := new(bytes.Buffer)
	return text.Config{CSV: true, Dialect: dialect, Log: slog.New(slog.NewTextHandler(log, nil))}, log
}

// Each variant is read correctly, or the error names the setting that it needs. That holds for files, for pipes, and
// when resuming from a position.
func TestCSVForms(t *testing.T) {
	for _, tc := range csvForms {
		t.Run(tc.name, func(t *testing.T) {
			path := taptest.WriteFile(t, t.TempDir(), "x.csv", tc.in)
			cfg, _ := csvConfig(t, "true")
			if tc.set != "" {
				_, _, err := taptest.ReadCSV(t, taptest.Must(read.NewFileTap(path, cfg)), nil)
				said, key := taptest.ErrorMessage(err), strings.Trim(strings.Fields(tc.set)[0], "{:")
				if !strings.Contains(said, "csv: "+tc.set) && !strings.Contains(said, "{encoding: windows-1252}") && !strings.Contains(said, "set "+key) {
					t.Errorf("it says %q, without %s", said, tc.set)
				}
				cfg, _ = csvConfig(t, tc.set)
			}
			for _, cfg.Block = range []bool{true, false} {
				file, pipe := taptest.Must(read.NewFileTap(path, cfg)), taptest.Must(text.Stdin(iotest.DataErrReader(strings.NewReader(tc.in)), cfg))
				for _, tp := range []stream.Tap{pipe, file} {
					got, marks, err := taptest.ReadCSV(t, tp, nil)
					if got != tc.want || err != nil {
						t.Fatalf("got %s, %v, want %s", got, err, tc.want)
					}
					if tp == file && !cfg.Block {
						_, want, _ := strings.Cut(tc.want, "} ")
						if rest, _, err := taptest.ReadCSV(t, tp, marks[0]); rest != want || err != nil {
							t.Errorf("behind the first row: %s, %v", rest, err)
						}
					}
				}
			}
		})
	}
}

func TestCSVWarningsAndErrors(t *testing.T) {
	for _, tc := range []struct{ in, set, want, message string }{
		{"a,b\n1,2\n", "true", `{"a":"1","b":"2"}`, ""},
		{"a;b\n1;2\n", "{sep: ';'}", `{"a":"1","b":"2"}`, ""},
		{"a;b\n1;2\n", "true", `{"a":"1","b":"2"}`, "fields are separated by ';'"},
		{"a,b\n", "true", "", "has no rows of data"},
		{"", "true", "", "has no rows of data"},
		{"a\n1\n", "true", `{"a":"1"}`, "it has one column"},
		{"PK\x03\x04\x14\x00", "true", "", "save the sheet as CSV"},
		{`{"a":1,"b":2}` + "\n", "true", "", "x.csv is JSON, not CSV"},
		{"[\n  {\n    \"a\": 1\n  }\n]\n", "true", "", "x.csv is JSON, not CSV"},
		{"\xff\xfea\x00\n\x00\x00\xd8\n\x00", "true", "", "line 2 has an incomplete"},
		{"a,b\n1,2\n", "{names: [a, b]}", `{"a":"1","b":"2"}`, ""},
		{"a,b\n1,2\n", "{names: [x, y], skip: 1}", `{"x":"1","y":"2"}`, ""},
		{"a,b\n1,2\nend\n", "{ragged: skip}", `{"a":"1","b":"2"}`, "line=3"},
		{"a,b\n007,007\n,x\n", "{numbers: [a]}", `{"a":7,"b":"007"} {"a":null,"b":"x"}`, ""},
		{"a;b\n1.234;x\n", "{numbers: [a]}", "", "write csv: {numbers: [a], decimal: '.'}"},
		{"a;b\n1.234;x\n", "{numbers: [a], decimal: '.'}", `{"a":1.234,"b":"x"}`, "separated by"},
		{"a;b\n1,5;x\n", "{numbers: [a]}", "", "write csv: {numbers: [a], decimal: ','}"},
		{"a;b\n1,5;x\n1.234;y\n", "{numbers: [a], decimal: ','}", `{"a":1.5,"b":"x"}`, `line 3 has "1.234" in the column a, which is not a number`},
		{"a,b\n1,2\n", "{numbers: [c]}", "", `has no column "c", which is listed in numbers: it has a, b`},
	} {
		cfg, log := csvConfig(t, tc.set)
		got, _, err := taptest.ReadCSV(t, taptest.Must(read.NewFileTap(taptest.WriteFile(t, t.TempDir(), "x.csv", tc.in), cfg)), nil)
		if messages := taptest.ErrorMessage(err) + log.String(); got != tc.want || !strings.Contains(messages, tc.message) || tc.message == "" && messages != "" {
			t.Errorf("%q with %s: got %s and %q, want %s and %q", tc.in, tc.set, got, messages, tc.want, tc.message)
		}
	}
}

// A pipe that stays open delivers its rows, even if there are too few to detect the variant with certainty.
func TestCSVFromOpenPipe(t *testing.T) {
	tier.Slow(t)
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	defer to.Close()
	taptest.Must(io.WriteString(to, "a\n1\n"))
	if out, _, err := taptest.Must(taptest.Open(t, taptest.Must(text.Stdin(from, text.Config{CSV: true})), nil)).Next(t.Context()); string(out.Body) != `{"a":"1"}` {
		t.Errorf("got %s, %v", out.Body, err)
	}
}

func TestCSVRowLineNumbers(t *testing.T) {
	path := taptest.WriteFile(t, t.TempDir(), "x.csv", "Stock\n\na,b\n1,\"x\ny\"\n2,z\n3,z\n")
	at := func(cfg text.Config, from stream.Position) (all []string) {
		r := taptest.Must(taptest.Open(t, taptest.Must(read.NewFileTap(path, cfg)), from))
		for out, _, err := r.Next(t.Context()); err == nil; out, _, err = r.Next(t.Context()) {
			all = append(all, strings.TrimSuffix(out.Header[stream.HeaderAt], " "+path))
		}
		return all
	}
	cfg := text.Config{CSV: true, Numbered: true}
	if got := at(cfg, taptest.PositionAfter(t, taptest.Must(read.NewFileTap(path, cfg)), 1)); !slices.Equal(got, []string{"6", "7"}) {
		t.Errorf("behind a position: %q", got)
	}
	if cfg.Block = true; !slices.Equal(at(cfg, nil), []string{"4+KQ"}) { // the bits 1, 001, 01
		t.Errorf("a block: %q", at(cfg, nil))
	}
}
