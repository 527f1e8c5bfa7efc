package runner

import "path/filepath"

// receiptsDir returns the directory in which the tap's sources note the records that are acked; "": they note none. That is of use only
// where a later run reads the same records again. The log itself knows which jobs have ended.
func (rr *roleRun) receiptsDir() string {
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	if role, _ := p.Role(rr.key.Role); rr.DataDir == "" || rr.can.ReadsOnce || role.Jobs != nil {
		return ""
	}
	return filepath.Join(rr.DataDir, "receipts")
}
