/**
 * A slab's number says whose it is: its slot in the low bits and, above them, how often that slot had
 * another owner. So what is given back late, or twice, never is the next owner's. Both fit into the
 * 31 bits of a number that costs no allocation.
 */
export const slabSlots = 2 ** 20

export const slotOf = (slab: number): number => slab & (slabSlots - 1)

/** For the next owner of its slot. */
export const successorOf = (slab: number): number => (slab + slabSlots) & 0x7fff_ffff
