package membership

import "time"

// maxProbationFactor limits how far relapses lengthen a probation.
const maxProbationFactor = 16

// Probation is a period during which a node that was unresponsive is not trusted with anything that
// other nodes would have to wait for. The zero value has never been on probation. Times are in
// milliseconds.
type Probation struct {
	endsAt int64
	length int64
}

// Extend records that the node is unresponsive at now. The probation ends base after the last such
// call. It is twice as long as the previous one if that ended only recently.
func (p *Probation) Extend(now int64, base time.Duration) {
	maxLength := maxProbationFactor * base.Milliseconds()
	switch {
	case p.IsActive(now):
	case p.length != 0 && now-p.endsAt < maxLength:
		p.length = min(2*p.length, maxLength)
	default:
		p.length = base.Milliseconds()
	}
	p.endsAt = now + p.length
}

// IsActive reports whether the node is on probation at now.
func (p Probation) IsActive(now int64) bool { return now < p.endsAt }

// IsForgotten reports whether p is equivalent to the zero value from now on.
func (p Probation) IsForgotten(now int64, base time.Duration) bool {
	return now-p.endsAt >= maxProbationFactor*base.Milliseconds()
}
