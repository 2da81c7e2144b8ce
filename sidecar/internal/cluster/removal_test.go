package cluster

import "testing"

// A forced removal that has expired must not turn a later, unforced removal into a forced one.
func TestRemovalNotice_DoesNotReviveExpiredForce(t *testing.T) {
	const deadNode = 0xdead00
	e := newPopulatedSimulation(t, 1, 3).nodes[0].engine
	e.handleRemovalNotice(deadNode, true)
	e.handleRemovalNotice(deadNode, false)
	if !e.isForgotten(deadNode) || !e.peer(deadNode).removal.force {
		t.Fatal("an unforced notice canceled a forced removal in progress")
	}
	e.ticks += removalTTLTicks
	e.handleRemovalNotice(deadNode, false)
	if !e.isForgotten(deadNode) || e.peer(deadNode).removal.force {
		t.Errorf("removal = %+v, want an unforced removal", e.peer(deadNode).removal)
	}
}
