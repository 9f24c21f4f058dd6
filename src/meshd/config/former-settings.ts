// The spellings that two settings of `meshd up` had in 0.6. Delete this file in 0.9.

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

/** Returns the values as they are saved, so that a node that goes back to 0.6 starts with them. */
export function withFormerSpellings({ maxRaftBytes, ...others }: Values): Values {
  return {
    ...(maxRaftBytes !== undefined && { maxLogBytes: maxRaftBytes }),
    ...others,
    ...(others['imageKeep'] === 'unlimited' && { imageKeep: 'forever' }),
  }
}

/** Returns a warning for each spelling of 0.6. */
export const formerSettingWarnings = ({ maxLogBytes, imageKeep }: Values): string[] => [
  ...(maxLogBytes === undefined ? [] : ['--max-log-bytes is deprecated; use --max-raft-bytes']),
  ...(imageKeep === 'forever'
    ? ['--image-keep forever is deprecated; use --image-keep unlimited']
    : []),
]
