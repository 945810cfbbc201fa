// Keyboard shortcuts and copy buttons. Every page also works without JavaScript.

const DRAFT_PREFIX = "llm-config-draft:";

addEventListener("keydown", (event) => {
    const isTyping = event.target instanceof Element && event.target.matches("input, textarea, select");
    if (event.key !== "/" || isTyping || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    const [toggle, search] = [document.querySelector("[popovertarget=menu]"), document.getElementById("search")];
    if (!search?.offsetParent && toggle instanceof HTMLElement) toggle.click();
    search?.focus();
});

addEventListener("click", async ({ target }) => {
    const button = target instanceof Element ? target.closest(".copy") : null;
    const [listing, label] = [button?.previousElementSibling, button?.lastElementChild];
    if (!button || !listing || !label) return;
    try {
        await navigator.clipboard.writeText(button.getAttribute("data-text") ?? listing.textContent ?? "");
        label.textContent = "Copied";
    } catch {
        // Browsers only provide the clipboard over HTTPS and on localhost.
        getSelection()?.selectAllChildren(listing);
        label.textContent = "Press Ctrl+C";
    }
    setTimeout(() => (label.textContent = "Copy"), 2000);
});

addEventListener("change", async ({ target }) => {
    if (!(target instanceof HTMLInputElement && target.matches(".upload"))) return;
    const [file, field] = [target.files?.[0], target.form?.querySelector("textarea")];
    if (!file || !field) return;
    const bytes = new Uint8Array(await file.arrayBuffer());
    document.getElementById("upload-error")?.remove();
    try {
        field.value = decode(bytes);
    } catch (error) {
        field.value = "";
        target.value = "";
        const notice = Object.assign(document.createElement("p"), { id: "upload-error", className: "notice bad" });
        notice.setAttribute("role", "alert");
        notice.textContent = `${file.name}: ${error instanceof Error ? error.message : error}`;
        target.parentElement?.after(notice);
    }
});

/**
 * Decodes UTF-8, or UTF-16 with a byte order mark, like the CLI. `File.text` would replace invalid bytes.
 * @param {Uint8Array} bytes
 */
function decode(bytes) {
    const mark = bytes.subarray(0, 2).join();
    const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[mark] ?? "utf-8";
    try {
        return new TextDecoder(encoding, { fatal: true }).decode(bytes);
    } catch {
        const text = new TextDecoder(encoding).decode(bytes);
        const line = text.slice(0, text.indexOf("\ufffd")).split("\n").length;
        throw new Error(`line ${line} is not UTF-8; save the file as UTF-8`);
    }
}

function showScriptControls() {
    document.querySelectorAll(".copy, .upload, kbd").forEach((control) => control.removeAttribute("hidden"));
}
showScriptControls();

// After a save, the URL identifies the draft that is no longer needed.
const savedDraft = new URLSearchParams(location.search).get("draft");
if (savedDraft) localStorage.removeItem(DRAFT_PREFIX + savedDraft);
