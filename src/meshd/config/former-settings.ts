// The spellings that two settings of `meshd up` had in 0.6. They stay readable, because `settings.json` or an
// operator's file may have them, and an upgrade must not keep a node from starting.

/** Unparsed values, by camelCase name. */
type Values = Readonly<Record<string, unknown>>

/** Returns the values with the spellings of 0.7. If both names are present, the current one counts. */
export function withCurrentSpellings({ maxLogBytes, ...others }: Values = {}): Values {
  return {
    ...(maxLogBytes !== undefined && { maxRaftBytes: maxLogBytes }),
    ...others,
    ...(others['imageKeep'] === 'forever' && { imageKeep: 'unlimited' }),
  }
}

/** Returns a warning for each spelling of 0.6. */
export const formerSettingWarnings = ({ maxLogBytes, imageKeep }: Values): string[] => [
  ...(maxLogBytes === undefined ? [] : ['--max-log-bytes is deprecated; use --max-raft-bytes']),
  ...(imageKeep === 'forever'
    ? ['--image-keep forever is deprecated; use --image-keep unlimited']
    : []),
]
