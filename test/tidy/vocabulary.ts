/**
 * Words that must not appear in identifiers and file names, each with the term of the glossary in
 * docs/architecture.md to use instead. A key lists several forms.
 */
export const bannedWords: Readonly<Record<string, string>> = {
  conversation: 'exchange',
  'complaint complaints trouble': 'fault',
  'entrance entrances door doors': 'listener',
  'visitors guest guests': 'downstream',
  'life lives': 'incarnation',
  'rumour rumours': 'record',
  'seat seats seated': 'slot',
}

const replacements = new Map(
  Object.entries(bannedWords).flatMap(([forms, use]) =>
    forms.split(' ').map((form) => [form, use] as const),
  ),
)

/** Returns a message for each banned word in an identifier or a path, in any letter case. */
export function findBannedWords(name: string): string[] {
  const words = (name.match(/[A-Z]?[a-z]+|[A-Z]+(?![a-z])/g) ?? []).map((word) =>
    word.toLowerCase(),
  )
  return words
    .filter((word) => replacements.has(word))
    .map((word) => `"${word}" in ${name}: use ${replacements.get(word)}`)
}
