// Quotes words for a shell, and splits a command string as Docker's CLI does for `--entrypoint` and for
// the `command` of a stack file: with quotes, backslashes and comments, but without expansions or operators.

/** Quotes an argument for a POSIX shell, if it needs that. */
export const quoteShellWord = (word: string): string =>
  /^(?!=)[\w@./:=,+-]+$/.test(word) ? word : `'${word.replaceAll("'", String.raw`'\''`)}'`

/** The words of a command string. */
export interface ShellWords {
  readonly words: readonly string[]
  /** Whether it has a comment, one of `;&|<>` outside of quotes, or `\n` or `\t` outside of `''`. */
  readonly hasShellSyntax: boolean
}

const tokenPattern = /#[^\n]*|(?:[^\s"'\\]|\\.|"(?:[^"\\]|\\.)*"|'[^']*')+|(\S)/gs
const quotingPattern = /"((?:[^"\\]|\\.)*)"|'([^']*)'|\\(.)/gs

/** Splits a command string into words. Returns null if a quote or an escape is unfinished. */
export function splitShellWords(text: string): ShellWords | null {
  const tokens = [...text.matchAll(tokenPattern)]
  if (tokens.some(([, stray]) => stray !== undefined)) return null
  const written = tokens.map(([word]) => word).filter((word) => !word.startsWith('#'))
  return {
    words: written.map((word) => word.replace(quotingPattern, unquote)),
    hasShellSyntax:
      written.length < tokens.length ||
      written.some((word) => /[;&|<>]/.test(word.replace(quotingPattern, ''))) ||
      written.some((word) => /\\[nt]/.test(word.replace(/'[^']*'|\\\\/g, ''))),
  }
}

/**
 * Returns the content of one quoted or escaped part of a word. Unlike in a shell, a backslash
 * between double quotes escapes any character.
 */
const unquote = (_all: string, double?: string, single?: string, escaped?: string): string =>
  double?.replace(/\\(.)/gs, '$1') ?? single ?? escaped ?? ''
