// A rule such as Header(`X-Api-Key`, `…`) often lets a client past a login, so its value is a credential.

/**
 * Matches a rule's condition on a header field or the query, up to its closing parenthesis or the text's end.
 * After a slash, as in `^/query(/.*)?`, the word is part of a path.
 */
const valueCondition =
  /(?<![\w/])((?:Headers?|Query)(?:Regexp)?)\s*\(((?:`[^`]*`?|"(?:[^"\\]|\\.)*"?|[^)`"])*)/gi

/** Hides the values with which the rules in a text compare header fields and queries. */
export const hideRuleValues = (text: string): string =>
  text.replace(valueCondition, (_, matcher: string, operands: string) => {
    const [name = ''] = /[\w.-]+/.exec(operands) ?? []
    return `${matcher}(\`${name}\`, [hidden]`
  })
