/* Unicorn hooks that count instructions and misses of an ESP32's flash cache.
 *
 * The hooks are in C because they run a hundred million times, which would take an hour in Python.
 */
#include <stdint.h>
#include <string.h>

enum { LINE_BYTES = 32, SETS = 32 * 1024 / LINE_BYTES / 2, BLOCKS = 1 << 16 };
enum { INSTRUCTIONS, MISSES }; /* the two counts of an account */
static const uint32_t FLASH_CODE = 0x42000000;

/* This structure is shared with measured.py, which declares the same fields. */
struct {
    int (*read)(void *cpu, uint64_t address, void *to, uint64_t size);
    uint64_t collect_at;   /* the address of gc_collect */
    uint64_t allocated_at; /* the address of the number of blocks allocated since gc_collect ran */
    uint64_t work[2];      /* instructions and misses, without garbage collections */
    uint64_t collecting[2];
    uint64_t collections;
    uint64_t collected_blocks; /* all blocks allocated before the last collection */
    uint64_t collect_caller;   /* the return address of gc_collect */
} counter;

static uint64_t *account = counter.work;
static uint32_t cache[SETS][2]; /* line numbers, the most recently used one first */
static struct { uint32_t address, size, instructions; } blocks[BLOCKS];
static uint32_t previous_end;

void empty_cache(void) {
    memset(cache, 0, sizeof cache);
}

static void fetch(uint32_t address, uint32_t size) {
    for (uint32_t line = address / LINE_BYTES; line <= (address + size - 1) / LINE_BYTES; line++) {
        uint32_t *set = cache[line % SETS];
        if (set[0] != line) {
            if (set[1] != line) {
                account[MISSES]++;
            }
            set[1] = set[0];
            set[0] = line;
        }
    }
}

static uint32_t instructions_in(void *cpu, uint32_t address, uint32_t size) {
    uint32_t slot = address / 2 % BLOCKS;
    if (blocks[slot].address != address || blocks[slot].size != size) {
        blocks[slot].address = address;
        blocks[slot].size = size;
        blocks[slot].instructions = 0;
        for (uint32_t at = 0; at < size; blocks[slot].instructions++) {
            uint8_t first = 0;
            counter.read(cpu, address + at, &first, 1);
            at += (first & 3) == 3 ? 4 : 2; /* RISC-V encodes the length in these bits */
        }
    }
    return blocks[slot].instructions;
}

void on_block(void *cpu, uint64_t address, uint32_t size, void *unused) {
    if (address == counter.collect_at) {
        uint32_t allocated = 0;
        counter.read(cpu, counter.allocated_at, &allocated, sizeof allocated);
        counter.collected_blocks += allocated;
        counter.collect_caller = previous_end; /* a call is the last instruction of its block */
        account = counter.collecting;
    } else if (account == counter.collecting && address == counter.collect_caller) {
        counter.collections++;
        account = counter.work;
    }
    previous_end = address + size;
    account[INSTRUCTIONS] += instructions_in(cpu, address, size);
    if (address >= FLASH_CODE && size) {
        fetch(address, size);
    }
}

/* Unicorn calls this for reads from flash: constants and frozen bytecode. */
void on_read(void *cpu, int type, uint64_t address, int size, int64_t value, void *unused) {
    fetch(address, size);
}
