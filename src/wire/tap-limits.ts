// The bounds of a tap's messages: how many requests they hold, of which kinds, and which text.

/** The most live requests in one report. A tap polls twice a second. */
export const maxTapLines = 250
/** How many earlier requests of each `NotableKind` a tap starts with. */
export const maxEarlierPerKind = 5

export const notableKinds = ['failed', 'refused', 'slow'] as const

const maxTextLength = 768

const percentEncode = (char: string): string =>
  `%${char.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0')}`

/** Shortens a text from a client or another process, and percent-encodes all but printable ASCII. */
export const escapeTapText = (raw: string): string =>
  raw
    .slice(0, maxTextLength)
    .replaceAll(/[^ -~]/g, percentEncode)
    .slice(0, maxTextLength)

/** How long a node keeps its failed and slow requests. */
export const maxHistoryAgeMs: number = 7 * 24 * 3_600_000
/** The most kept requests in one report. */
export const maxHistoryLines = 1000
