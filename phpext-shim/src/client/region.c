#include "src/client/region.h"
#include "src/platform.h"
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>

#define COAT_REGION_MAGIC 0x434e4343
#define COAT_REGION_VERSION 1
#define COAT_REGION_GROUPS 32
#define COAT_REGION_WAYS 4
#define COAT_REGION_MAX_VALUE (1024 * 1024)
#define COAT_REGION_OWNER_MASK 0x3fffffff
#define COAT_REGION_HASH_FACTOR 0x9e3779b97f4a7c15

#define COAT_LOAD(word) __atomic_load_n(&(word), __ATOMIC_ACQUIRE)

/* The counters are as many as an entry's index fields can address. */
typedef struct {
	uint32_t magic;
	uint32_t version;
	uint64_t size;
	uint64_t index_sets;
	uint64_t ring_offset;
	uint64_t ring_size;
	char padding1[24];
	uint32_t owner;
	char padding2[60];
	uint64_t head;
	char padding3[120];
	int64_t lease_expiry_ms[COAT_REGION_GROUPS];
	uint32_t group_counters[COAT_REGION_GROUPS];
	char padding4[384];
	uint32_t bucket_counters[UINT8_MAX + 1];
	char padding5[2048];
	uint32_t key_counters[UINT16_MAX + 1];
	uint64_t index[][COAT_REGION_WAYS];
} coat_region_header;

_Static_assert(sizeof(coat_region_header) == 266240, "the layout is shared with the daemon");
_Static_assert(sizeof(coat_region_entry) == 24, "the layout is shared with the daemon");

static const coat_region_header *coat_header(const coat_region *region)
{
	return (const coat_region_header *)region->base;
}

int64_t coat_region_clock_ms(void)
{
	struct timespec now;

	clock_gettime(COAT_UPTIME_CLOCK, &now);
	return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

bool coat_region_init(coat_region *region, const char *base, uint64_t size)
{
	const coat_region_header *header = (const coat_region_header *)base;
	uint64_t sets, ring_offset;

	if (size < sizeof(*header) || size % sizeof(uint64_t) != 0) {
		return false;
	}
	if (header->magic != COAT_REGION_MAGIC || header->version != COAT_REGION_VERSION) {
		return false;
	}
	sets = COAT_LOAD(header->index_sets);
	if (sets == 0 || (sets & (sets - 1)) != 0 || sets >= (size - sizeof(*header)) / sizeof(header->index[0])) {
		return false;
	}
	ring_offset = sizeof(*header) + sets * sizeof(header->index[0]);
	if (header->size != size || header->ring_offset != ring_offset || header->ring_size != size - ring_offset) {
		return false;
	}
	*region = (coat_region){base, size, sets, ring_offset, size - ring_offset, 0};
	return true;
}

bool coat_region_map(coat_region *region, int fd, int64_t requested_ms, int64_t daemon_ms)
{
	struct stat file;
	char *base;

	/* Reading beyond the end of a file that has shrunk would raise SIGBUS. */
	if (!coat_is_size_sealed(fd)) {
		return false;
	}
	if (daemon_ms < 0 || daemon_ms > INT64_MAX / 2) {
		return false;
	}
	if (fstat(fd, &file) != 0) {
		return false;
	}
	base = mmap(NULL, (size_t)file.st_size, PROT_READ, MAP_SHARED, fd, 0);
	if (base == MAP_FAILED) {
		return false;
	}
	if (!coat_region_init(region, base, (size_t)file.st_size)) {
		munmap(base, (size_t)file.st_size);
		return false;
	}
	region->clock_offset_ms = daemon_ms + 1 - requested_ms; /* both clocks round down */
	return true;
}

void coat_region_unmap(coat_region *region)
{
	if (region->base) {
		munmap((void *)region->base, region->size);
	}
	region->base = NULL;
}

bool coat_region_is_live(const coat_region *region)
{
	return (COAT_LOAD(coat_header(region)->owner) & COAT_REGION_OWNER_MASK) != 0;
}

static uint64_t coat_mix_word(uint64_t hash, uint64_t word)
{
	hash = (hash ^ word) * COAT_REGION_HASH_FACTOR;
	return hash ^ (hash >> 32);
}

static uint64_t coat_mix_string(uint64_t hash, const char *bytes, size_t length)
{
	uint64_t word;

	hash = (hash ^ length) * COAT_REGION_HASH_FACTOR;
	for (; length >= sizeof(word); bytes += sizeof(word), length -= sizeof(word)) {
		memcpy(&word, bytes, sizeof(word));
		hash = coat_mix_word(hash, COAT_FROM_LITTLE_ENDIAN(word));
	}
	if (length == 0) {
		return hash;
	}
	for (word = 0; length > 0; length--) {
		word = word << 8 | (unsigned char)bytes[length - 1];
	}
	return coat_mix_word(hash, word);
}

static uint64_t coat_hash_lookup(const coat_region_lookup *lookup)
{
	uint64_t hash = coat_mix_string(0, lookup->bucket, lookup->bucket_length);

	return coat_mix_string(hash, lookup->key, lookup->key_length) * COAT_REGION_HASH_FACTOR;
}

static bool coat_is_overwritten(const coat_region *region, uint64_t position)
{
	return COAT_LOAD(coat_header(region)->head) - position > region->ring_size;
}

/* Unlike with memcpy(), the compiler cannot load a field again after it was checked. */
static void coat_copy_entry(coat_region_entry *entry, const char *source)
{
	const uint64_t *shared = (const uint64_t *)source;
	uint64_t words[] = {COAT_LOAD(shared[0]), COAT_LOAD(shared[1]), COAT_LOAD(shared[2])};

	memcpy(entry, words, sizeof(*entry));
}

/* Loads the entry at lookup->position, and reports whether it is well-formed and has the key. */
static bool coat_match_entry(const coat_region *region, coat_region_lookup *lookup)
{
	coat_region_entry *entry = &lookup->entry;
	uint64_t offset = lookup->position % region->ring_size;
	uint64_t available = region->ring_size - offset;
	const char *bytes = region->base + region->ring_offset + offset;

	if (available < sizeof(*entry)) {
		return false;
	}
	coat_copy_entry(entry, bytes);
	if (entry->group >= COAT_REGION_GROUPS || entry->found > 1 || entry->value_length > COAT_REGION_MAX_VALUE) {
		return false;
	}
	if (available - sizeof(*entry) < (uint64_t)entry->bucket_length + entry->key_length + entry->value_length) {
		return false;
	}
	bytes += sizeof(*entry);
	if (entry->bucket_length != lookup->bucket_length || memcmp(bytes, lookup->bucket, entry->bucket_length) != 0) {
		return false;
	}
	bytes += entry->bucket_length;
	if (entry->key_length != lookup->key_length || memcmp(bytes, lookup->key, entry->key_length) != 0) {
		return false;
	}
	lookup->shared_value = bytes + entry->key_length;
	return true;
}

static bool coat_find_entry(const coat_region *region, coat_region_lookup *lookup)
{
	uint64_t hash = coat_hash_lookup(lookup);
	const uint64_t *set = coat_header(region)->index[(hash >> 24) & (region->index_sets - 1)];

	for (int way = 0; way < COAT_REGION_WAYS; way++) {
		uint64_t slot = COAT_LOAD(set[way]);

		if (slot == 0 || (slot & 0xff) != hash >> 56) {
			continue;
		}
		lookup->position = (slot >> 8) * sizeof(uint64_t);
		if (!coat_is_overwritten(region, lookup->position) && coat_match_entry(region, lookup)) {
			return true;
		}
	}
	return false;
}

/* The lease is loaded before the counters, because the daemon increments the group's counter
 * before it publishes a lease that follows a gap. */
static bool coat_is_entry_valid(const coat_region_header *header, const coat_region_entry *entry, int64_t now_ms)
{
	uint32_t sum;

	if (now_ms >= entry->expires_at_ms) {
		return false;
	}
	if (now_ms >= COAT_LOAD(header->lease_expiry_ms[entry->group])) {
		return false;
	}
	sum = COAT_LOAD(header->group_counters[entry->group]);
	sum += COAT_LOAD(header->bucket_counters[entry->bucket_counter]);
	sum += COAT_LOAD(header->key_counters[entry->key_counter]);
	return sum == entry->sum;
}

bool coat_region_read(
	const coat_region *region, coat_region_lookup *lookups, size_t count, size_t max_bytes, char *(*allocate)(size_t))
{
	const coat_region_lookup *end = lookups + count;
	coat_region_lookup *lookup;
	int64_t now_ms;

	for (lookup = lookups; lookup < end; lookup++) {
		if (!coat_find_entry(region, lookup) || lookup->entry.value_length > max_bytes) {
			return false;
		}
		max_bytes -= lookup->entry.value_length;
	}
	/* An entry is current from its creation until it first fails this check. All were created
	 * before this point and are checked after it, so this is the instant of the read. */
	now_ms = coat_region_clock_ms() + region->clock_offset_ms;
	for (lookup = lookups; lookup < end; lookup++) {
		if (!coat_is_entry_valid(coat_header(region), &lookup->entry, now_ms)) {
			return false;
		}
	}
	if (!coat_region_is_live(region)) {
		return false;
	}
	for (lookup = lookups; lookup < end; lookup++) {
		if (lookup->entry.found) {
			lookup->value = allocate(lookup->entry.value_length);
			memcpy(lookup->value, lookup->shared_value, lookup->entry.value_length);
		}
		/* The daemon advances the head before it overwrites anything. */
		__atomic_thread_fence(__ATOMIC_ACQUIRE);
		if (coat_is_overwritten(region, lookup->position)) {
			return false;
		}
	}
	return true;
}
