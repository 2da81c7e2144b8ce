package redis

import "testing"

// libraryScripts holds scripts as client libraries send them.
var libraryScripts = map[string]string{
	"phpredis' session handler": `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`,
	"Laravel's release": `if redis.call("get",KEYS[1]) == ARGV[1] then
    return redis.call("del",KEYS[1])
else
    return 0
end`,
	"Laravel's refresh": `if redis.call("get",KEYS[1]) == ARGV[1] then
    if tonumber(ARGV[2]) > 0 then
        return redis.call("expire",KEYS[1],ARGV[2])
    end

    redis.call("persist",KEYS[1])

    return 1
else
    return 0
end`,
	"Laravel's add":    `return redis.call('exists',KEYS[1])<1 and redis.call('setex',KEYS[1],ARGV[2],ARGV[1])`,
	"Redlock's extend": "\n  if redis.call('GET', KEYS[1]) == ARGV[1] then\n    return redis.call('PEXPIRE', KEYS[1], ARGV[2]);\n  end;\n  return 0;\n",
	"with comments": `-- only the owner
if redis.call("get", KEYS[1]) == ARGV[1] then -- it is
	return redis.call("del", KEYS[1])
else return 0 end -- done`,
	"swapped operands": `if ARGV[1] == redis.call("get",KEYS[1]) then return redis.call("unlink",KEYS[1]) end return 0`,
}

func TestScripts_RecognizesLibraryScripts(t *testing.T) {
	for name, text := range libraryScripts {
		if normalized, ok := normalizeLua([]byte(text)); !ok || knownScripts[normalized] == nil {
			t.Errorf("%s: not recognized; normalized to %q", name, normalized)
		}
	}
}

func TestScripts_RejectsNearMatches(t *testing.T) {
	for _, text := range []string{
		"",
		`return 1`,
		`if redis.call("get",KEYS[1]) == ARGV[2] then return redis.call("del",KEYS[1]) else return 0 end`,
		`if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[2]) else return 0 end`,
		`if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 1 end`,
		`if redis.call("get",KEYS[1]) ~= ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`,
		`if redis.call("get",KEYS[1]) = = ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`,
		`if redis.call("get",keys[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`,
		`if redis.call("get","KEYS[1]") == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`,
		`if redis.call("get",KEYS[1]) == "ARGV[1]" then return redis.call("del",KEYS[1]) else return 0 end`,
		`if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end return 1`,
		`if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end --[[`,
		`if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("d\101l",KEYS[1]) else return 0 end`,
		`if redis.call("get",KEYS[1]) == ARGV[1] then return redis.pcall("del",KEYS[1]) else return 0 end`,
		`return redis.call('exists',KEYS[1])<1 and redis.call('setex',KEYS[1],ARGV[1],ARGV[2])`,
		`return redis.call('exists',KEYS[1])<2 and redis.call('setex',KEYS[1],ARGV[2],ARGV[1])`,
		`r e turn redis.call('exists',KEYS[1])<1 and redis.call('setex',KEYS[1],ARGV[2],ARGV[1])`,
	} {
		if normalized, ok := normalizeLua([]byte(text)); ok && knownScripts[normalized] != nil {
			t.Errorf("incorrectly recognized: %s", text)
		}
	}
}

func FuzzNormalizeLua(f *testing.F) {
	for _, text := range libraryScripts {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		normalized, ok := normalizeLua(text)
		// Spaces between the tokens may make the normal form longer than the script.
		if !ok || len(normalized) > maxScriptBytes {
			return
		}
		if again, ok := normalizeLua([]byte(normalized)); !ok || again != normalized {
			t.Errorf("normalizeLua is not idempotent: %q -> %q -> %q (ok = %v)", text, normalized, again, ok)
		}
	})
}
