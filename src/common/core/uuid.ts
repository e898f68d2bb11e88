/** Recognizes UUIDs. The pattern has no flags, so that a JSON schema can use its source. */

export const UUID_PATTERN = /^[0-9a-fA-F]{8}-[0-9a-fA-F]{4}-[0-9a-fA-F]{4}-[0-9a-fA-F]{4}-[0-9a-fA-F]{12}$/;

export const isUuid = (text: string): boolean => UUID_PATTERN.test(text);

/** Whether `text` is a UUID as zkraft writes it, and can therefore be compared as a string. */
export const isLowerCaseUuid = (text: string): boolean => isUuid(text) && text === text.toLowerCase();
