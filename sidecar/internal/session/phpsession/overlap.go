package phpsession

import "slices"

// Overlap describes how two conflicting writes have changed the undeclared values.
type Overlap struct {
	changes                  [versionCount]changeKind // the most significant one of each write
	onlyStored, onlyIncoming bool                     // whether it has changed a value that the other has not
	// Revives reports that the stored write has removed a top-level key, or made it null or false, and
	// that the incoming one would bring it back.
	Revives bool
}

// changeKind orders changes by significance.
type changeKind int

const (
	noChange  changeKind = iota // or a current time in place of another number
	firstTime                   // a current time in place of none, which may be an event such as a payment
	otherChange
)

// StoredHasMore reports whether the stored write has changed all that the incoming one has, and more.
// That is so if the incoming one has only done what every page does, such as counting views.
func (o Overlap) StoredHasMore() bool { return o.onlyStored && !o.onlyIncoming }

// incomingGivesWay reports whether the incoming write has recorded only times, and none that is more
// significant than the stored write.
func (o Overlap) incomingGivesWay() bool {
	return o.changes[incoming] != otherChange && o.changes[incoming] <= o.changes[stored]
}

// storedGivesWay is the counterpart of incomingGivesWay, which takes precedence.
func (o Overlap) storedGivesWay() bool { return o.changes[stored] < o.changes[incoming] }

// comparison finds the Overlap of a request's versions.
type comparison struct {
	Overlap
	current Period
}

func findOverlap(req Request, root *node, paths []keyPath) Overlap {
	c := comparison{current: req.Current}
	if root.isSplit || req.TimedOut {
		// The declared keys of an unsplit session are not merged, and only a holder gives them up.
		paths = nil
	}
	c.addNode(root, req.Format, paths, 0)
	return c.Overlap
}

func (c *comparison) addNode(n *node, format Format, paths []keyPath, depth int) {
	switch {
	case n.declaredBy != "":
	case !n.isSplit:
		c.addValues(n.values, format, paths, depth)
	default:
		c.noteRevival(n.values, depth)
		isVisited := make(map[*node]bool)
		for _, child := range slices.Concat(n.children[:]...) {
			if !isVisited[child] {
				isVisited[child] = true
				c.addNode(child, format.valueFormat(), nil, depth+1)
			}
		}
	}
}

// addValues compares the versions of an encoded value, of which any may be absent.
func (c *comparison) addValues(values [versionCount]string, format Format, paths []keyPath, depth int) {
	if values[stored] == values[base] && values[incoming] == values[base] {
		return
	}
	c.noteRevival(values, depth)
	var containers [versionCount]*container // nil for a scalar
	children := make(map[string][versionCount]string)
	for v, value := range values {
		if value == "" || depth >= maxPathDepth {
			continue
		}
		opened, ok := format.openContainer(value)
		if !ok {
			continue
		}
		containers[v] = &opened
		for _, e := range opened.entries {
			child := children[e.key]
			child[v] = e.value
			children[e.key] = child
		}
	}
	ofStored := c.classify(values[base], values[stored], containers[base], containers[stored], format)
	ofIncoming := c.classify(values[base], values[incoming], containers[base], containers[incoming], format)
	c.changes[stored] = max(c.changes[stored], ofStored)
	c.changes[incoming] = max(c.changes[incoming], ofIncoming)
	c.onlyStored = c.onlyStored || ofStored != noChange && ofIncoming == noChange
	c.onlyIncoming = c.onlyIncoming || ofIncoming != noChange && ofStored == noChange
	if ofStored != noChange && ofIncoming != noChange {
		return // each has replaced the whole value
	}
	for key, child := range children {
		if declaredBy, nested := matchKey(paths, key); declaredBy == "" {
			c.addValues(child, format.valueFormat(), nested, depth+1)
		}
	}
}

// classify compares two values, apart from the entries of a container.
func (c *comparison) classify(before, after string, old, changed *container, format Format) changeKind {
	isSameContainer := old != nil && changed != nil && old.class == changed.class
	isNewContainer := before == "" && changed != nil && len(changed.entries) > 0
	switch {
	case before == after, isSameContainer, isNewContainer, c.current.isRefresh(before, after, format):
		return noChange
	case old == nil && c.current.isTime(after, format):
		return firstTime
	}
	return otherChange
}

func (c *comparison) noteRevival(values [versionCount]string, depth int) {
	if depth == 1 && isUnset(values[stored]) && !isUnset(values[base]) && !isUnset(values[incoming]) {
		c.Revives = true
	}
}

// isUnset reports whether an encoded value is absent, null or false.
func isUnset(value string) bool {
	return slices.Contains([]string{"", "N;", "b:0;", "null", "false"}, value)
}
