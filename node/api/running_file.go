package api

// RunningFile is a file on which a program is working.
type RunningFile struct {
	File      string `json:"file" doc:"the path of the input"`
	Role      string `json:"role"`
	Node      string `json:"node"`
	RunningMS int64  `json:"running_ms" doc:"for how long the current attempt has been running"`
	Text      string `json:"text" doc:"the same as a sentence"`
}
