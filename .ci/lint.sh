# shellcheck shell=bash
# The linters and type checkers. All of them run, even if one fails, and none writes into the tree.
# Sourced by ./ci.
#
# All Rust code is checked. Files in other languages are checked if they were added after `unchecked_commit`; a linter is
# installed when the first such file appears. Type checkers leave tests out.
: "${cache:?}"

unchecked_commit=176282f
python_linters=(ruff==0.17.8 mypy==2.5.0)
javascript_linters=(eslint@9.39.1 @eslint/js@9.39.1 globals@17.15.1 typescript@5.9.3 @types/node@20.19.0)

lint() {
    local failures=() added language files
    setup
    cargo fmt --all --check || failures+=(rustfmt)
    cargo clippy --locked --workspace --all-targets -- -D warnings || failures+=(clippy)
    added=$(added_files) || die "the commit $unchecked_commit tells new files from old ones: run git fetch --unshallow"
    for language in shell lua python javascript go; do
        mapfile -t files < <(files_in "$language" <<<"$added")
        [ ${#files[@]} -eq 0 ] || "lint_$language" "${files[@]}" || failures+=("$language")
    done
    [ ${#failures[@]} -eq 0 ] || die "FAILED: lint: ${failures[*]}"
}

# A file that was only moved is not new.
added_files() {
    git -c core.quotePath=false diff --name-only --find-renames -l0 --diff-filter=A "$unchecked_commit" -- &&
        git -c core.quotePath=false ls-files --others --exclude-standard
}

files_in() { # LANGUAGE, with paths on standard input
    local file
    while read -r file; do
        if [ -f "$file" ] && [ "$(language_of "$file")" = "$1" ]; then
            printf '%s\n' "$file"
        fi
    done
}

language_of() { # FILE
    case $1 in
        *.sh | *.bash) echo shell ;;
        *.lua) echo lua ;;
        *.py) echo python ;;
        *.js | *.mjs | *.cjs) echo javascript ;;
        *.go) echo go ;;
        *.rs | *.md) ;;
        *) sed -n -E '1 { s/^#!.*\b(ba|da)?sh\b.*/shell/p; s/^#!.*python.*/python/p; s/^#!.*\bnode\b.*/javascript/p; q }' "$1" ;;
    esac
}

without_tests() { # FILE...
    printf '%s\n' "$@" | grep -vE '(^|/)tests?/' || true
}

lint_shell() {
    need_command shellcheck shellcheck && shellcheck "$@"
}

lint_lua() {
    need_command luacheck lua-check && luacheck --quiet --std ngx_lua --globals kong -- "$@"
}

lint_python() {
    local venv=$cache/python-linters sources status=0
    if [ "$(cat "$venv/versions" 2>/dev/null)" != "${python_linters[*]}" ]; then
        install_venv "$venv" "${python_linters[@]}" || return
        echo "${python_linters[*]}" >"$venv/versions"
    fi
    "$venv/bin/ruff" check --no-cache "$@" || status=1
    mapfile -t sources < <(without_tests "$@")
    [ ${#sources[@]} -eq 0 ] || "$venv/bin/mypy" --strict --cache-dir /dev/null "${sources[@]}" || status=1
    return "$status"
}

lint_javascript() {
    local tools=$cache/javascript-linters sources status=0
    if [ "$(cat "$tools/versions" 2>/dev/null)" != "${javascript_linters[*]}" ]; then
        need_command npm nodejs npm || return
        npm install --prefix "$tools" --silent --no-audit --no-fund "${javascript_linters[@]}" >&2 || return
        echo "${javascript_linters[*]}" >"$tools/versions"
    fi
    # Beside the modules that it imports.
    cat >"$tools/eslint.config.mjs" <<'JS'
import js from "@eslint/js";
import globals from "globals";
export default [js.configs.recommended, { languageOptions: { globals: { ...globals.browser, ...globals.node } } }];
JS
    "$tools/node_modules/.bin/eslint" --config "$tools/eslint.config.mjs" --max-warnings 0 "$@" || status=1
    mapfile -t sources < <(without_tests "$@")
    [ ${#sources[@]} -eq 0 ] || "$tools/node_modules/.bin/tsc" --allowJs --checkJs --noEmit --strict --target es2022 \
        --module nodenext --typeRoots "$tools/node_modules/@types" --types node "${sources[@]}" || status=1
    return "$status"
}

# go vet also checks the types. It works on packages, that is on directories.
lint_go() {
    local directory unformatted status=0
    need_command go golang-go || return
    unformatted=$(gofmt -l "$@") || status=1
    [ -z "$unformatted" ] || { say "gofmt would change: $unformatted"; status=1; }
    while read -r directory; do
        (cd "$directory" && go vet ./*.go) || status=1
    done < <(dirname "$@" | sort -u)
    return "$status"
}
