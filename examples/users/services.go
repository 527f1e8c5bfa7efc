// Command users provides two slow HTTP services for the example pipelines. Each adds a field to the user that is posted
// to it. Given {"id":7}, POST /facebook responds with {"id":7,"fb":"f7"}, and POST /twitter with {"id":7,"tw":"t7"}.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"sync/atomic"
	"time"
)

type user struct {
	ID int    `json:"id"`
	FB string `json:"fb,omitempty"`
	TW string `json:"tw,omitempty"`
}

func main() {
	serve("POST /facebook", func(u *user) { u.FB = fmt.Sprint("f", u.ID) })
	serve("POST /twitter", func(u *user) { u.TW = fmt.Sprint("t", u.ID) })
	log.Fatal(http.ListenAndServe("127.0.0.1:8750", nil))
}

// serve registers a service that accepts at most 500 requests per second, and rejects further ones with status 429.
func serve(pattern string, addField func(*user)) {
	var requestsThisSecond atomic.Int64
	go func() { // Reset the count every second, until the program exits.
		for range time.Tick(time.Second) {
			requestsThisSecond.Store(0)
		}
	}()
	http.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(5 * time.Millisecond)
		if requestsThisSecond.Add(1) > 500 {
			w.Header().Set("Retry-After", "1")
			http.Error(w, "too fast", http.StatusTooManyRequests)
			return
		}
		var u user
		if err := json.NewDecoder(r.Body).Decode(&u); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		addField(&u)
		json.NewEncoder(w).Encode(u)
	})
}
