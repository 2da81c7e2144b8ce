package app

import (
	"context"

	"github.com/coatcheck/coatcheck/sidecar/internal/endings"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
)

// survey sends a query to all nodes.
func (b *backend) survey(ctx context.Context, q survey.Query) []survey.Response {
	if b.node == nil {
		return []survey.Response{b.answerSurvey(q)}
	}
	return b.node.Survey(ctx, q)
}

// answerSurvey returns the response of this node.
func (b *backend) answerSurvey(q survey.Query) (response survey.Response) {
	if q.Queues > 0 {
		response.Queues = b.locker.Queues(q.Tenant, q.Queues, status.MaxWaiters)
		response.Waiters = b.locker.Waiting()
		for _, file := range b.liveness.byTenant {
			response.Scopes = append(response.Scopes, file.Scope())
		}
	}
	if q.Endings != nil && !b.cfg.Cluster.IsAgent() {
		response.Endings = new(b.endings.Search(q.Tenant, *q.Endings))
	}
	if q.Profile {
		response.Profile = b.describeProfile()
	}
	if q.Backup != nil {
		b.recordBackup(*q.Backup)
	}
	return response
}

// newEndings returns a history whose budget is a sixty-fourth of the memory limit, within bounds.
func (b *backend) newEndings() *endings.History {
	const minBudget, maxBudget = 256 << 10, 32 << 20
	budget := int64(maxBudget)
	if limit := int64(b.cfg.Memory.Limit); limit > 0 {
		budget = min(max(limit/64, minBudget), maxBudget)
	}
	var names []string
	for _, t := range b.tenants.All() {
		names = append(names, t.Name)
	}
	return endings.New(names, budget)
}
