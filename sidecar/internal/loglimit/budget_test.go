package loglimit

import (
	"testing"
	"time"
)

func TestBudget_AllowsBurstPerInterval(t *testing.T) {
	var budget Budget
	start := time.Unix(1000, 0)
	for _, now := range []time.Time{start, start.Add(logInterval)} {
		allowed := 0
		for range 2 * budgetRecords {
			if budget.Allow(now) {
				allowed++
			}
		}
		if allowed != budgetRecords {
			t.Errorf("allowed %d records, want %d", allowed, budgetRecords)
		}
	}
}
