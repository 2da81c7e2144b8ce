package config

// maxEditDistance bounds suggestions to plausible typos.
const maxEditDistance = 3

// suggestName returns a "did you mean" hint with the closest candidate, falling back to the same
// name in another section. It returns "" if nothing is similar.
func suggestName(name string, candidates []string) string {
	best, bestDistance := "", min(len(name)/3, maxEditDistance)+1
	for _, candidate := range candidates {
		if d := editDistance(name, candidate); d < bestDistance {
			best, bestDistance = candidate, d
		}
	}
	for _, candidate := range candidates {
		if best == "" && baseName(candidate) == baseName(name) {
			best = candidate
		}
	}
	if best == "" {
		return ""
	}
	return "; did you mean " + best + "?"
}

// editDistance returns the Levenshtein distance in bytes. It truncates a to bound the cost.
func editDistance(a, b string) int {
	const maxLength = 100
	a = a[:min(len(a), maxLength)]
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			substitution := diagonal
			if a[i] != b[j] {
				substitution++
			}
			diagonal = row[j+1]
			row[j+1] = min(substitution, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
