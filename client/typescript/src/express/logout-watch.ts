import type { UserSelector } from "../store/user.js";

/**
 * Reports when a handler deletes or clears the user's field in a session that does not have it. Comparing snapshots
 * cannot detect that, but it is a logout of the session that the browser's cookie names.
 */
export function watchForLogout<Data extends object>(data: Data, user: UserSelector, onLogout: () => void): Data {
  const userFields = new Set<string | symbol>();
  try {
    user(new Proxy({}, { get: (_, name) => void userFields.add(name) }));
  } catch {
    // The function needs a field that an empty session lacks, and has revealed its name.
  }
  return new Proxy(data, {
    deleteProperty(target, name) {
      if (userFields.has(name)) onLogout();
      return Reflect.deleteProperty(target, name);
    },
    set(target, name, value) {
      // Older versions of Passport assign an empty object in every request.
      if (userFields.has(name) && !value) onLogout();
      return Reflect.set(target, name, value);
    },
  });
}
